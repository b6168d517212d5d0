"""One-line defects that a state machine or the unit tests must find. See docs/contributing/testing.md."""
