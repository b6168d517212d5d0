"""Support for the tests of Simulate that create or update workloads, in a service without a real cluster."""
