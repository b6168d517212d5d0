"""Benchmarks of the scheduler's parts in this process, without gRPC or Kubernetes."""
