"""Benchmarks of a server process on loopback, without a real API server."""
