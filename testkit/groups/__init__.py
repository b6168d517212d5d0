"""Builders of groups and gangs, and steps and observations for tests of groups on a harness."""
