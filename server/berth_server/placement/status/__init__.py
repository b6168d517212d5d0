"""Status messages and conditions of waiting items and groups."""
