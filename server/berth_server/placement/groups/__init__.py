"""The scheduling cycle of a tree of groups."""
