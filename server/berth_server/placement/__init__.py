"""The scheduler. It takes cluster events and requests as plain values, without protobuf or Kubernetes JSON."""
