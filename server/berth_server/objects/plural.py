"""Counts things in messages."""


def counted(count: int, noun: str) -> str:
    """Format `1 Pod` or `2 Pods`."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"
