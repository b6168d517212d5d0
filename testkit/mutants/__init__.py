"""One-line defects that the state machine must find. See docs/contributing/testing.md."""
