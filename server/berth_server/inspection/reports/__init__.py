"""Adds what other programs have said to a finished explanation: Events, and the conditions of Kueue."""
