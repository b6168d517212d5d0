"""Benchmarks on the test kit's lived-in cluster."""
