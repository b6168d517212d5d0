"""The scheduling cycle of one item: Filter, Score and Reserve."""
