"""Berth beside kube-scheduler, both as shipped, on a real API server. `make bench NAME=peers` runs it."""
