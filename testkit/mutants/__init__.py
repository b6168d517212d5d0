"""One-line defects that the state machine must find. See docs/tasks/testing.md."""
