"""Support code for tests and benchmarks: builders, fakes, oracles, real clusters, soaks and generators."""
