"""Suites that every implementation of a Protocol must pass. A test file runs a suite by subclassing it."""
