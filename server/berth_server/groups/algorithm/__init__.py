"""Finds a placement for a tree of groups."""
