"""Logs, metrics and traces of the server. Every layer may import this package."""
