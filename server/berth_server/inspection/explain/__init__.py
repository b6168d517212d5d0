"""Explain: why an item waits, and what would help."""
