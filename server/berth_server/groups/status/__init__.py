"""The conditions that a group should have."""
