"""The stateful property machine: random histories of a whole server, checked after every step. See docs/testing.md."""
