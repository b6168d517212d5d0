"""Tests that can run for as long as you like: `make soak NAME=...`. CI runs a short sample of most."""
