"""Simulate: places items on a fork of the state."""
