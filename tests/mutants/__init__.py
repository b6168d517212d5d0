"""One-line defects that the state machine must find. See docs/testing.md."""
