"""Serves HTTP, for all that does not speak gRPC.

- `listener`: one port, with or without TLS. The metrics, the extender and the guard each have one.
- `exposition`: serves the metrics to Prometheus.
"""
