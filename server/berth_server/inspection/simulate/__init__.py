"""Simulate: places items on a private copy (a fork) of the cluster state."""
