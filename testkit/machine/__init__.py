"""The state machine: random histories of a whole server, checked after every step. See docs/contributing/testing.md."""
