"""Finds remedies: changes with which a whole request fits. Each one has been simulated."""
