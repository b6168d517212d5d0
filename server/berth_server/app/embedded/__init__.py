"""A server inside another program, for tests and for `berth --cluster`."""
