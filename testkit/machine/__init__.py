"""The state machine: random histories of a whole server, checked after every step. See docs/tasks/testing.md."""
