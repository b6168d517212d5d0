"""Berth beside kube-scheduler, both as shipped, on a real API server. `make bench-peers` runs it."""
