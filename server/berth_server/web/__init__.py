"""Serves HTTP, for all that does not speak gRPC.

- `listener`: one port, with or without TLS. The metrics and the extender each have one.
- `exposition`: serves the metrics to Prometheus.
"""
