"""Predicts the Pod that the API server would store for a manifest: its defaults and its default admission plugins.

Everything here works on plain JSON and never raises. A value of the wrong type is left unchanged, and `spec` reports it
when the Pod is parsed.
"""
