"""Read-only tools: lists, Explain, Simulate, dumps and replay."""
