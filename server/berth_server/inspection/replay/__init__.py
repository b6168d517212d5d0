"""Dumps of the state, and the replay of their decisions."""
