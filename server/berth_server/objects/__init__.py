"""Plain values for the objects that Berth reads from Kubernetes. This package does no I/O.

It imports no other layer.
"""
