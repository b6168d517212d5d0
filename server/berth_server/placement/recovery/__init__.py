"""Periodic checks for lost wake-ups, lost assignments and partly bound groups."""
