"""Checks that everything released keeps working. `python -m tools.compat --help` describes its use."""
