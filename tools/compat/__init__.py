"""Checks that the last release's surface stays. `python -m tools.compat --help` describes its use."""
