"""Pods and Nodes as the scheduler sees them: their structs, and the parsers of the fields that affect placement."""
