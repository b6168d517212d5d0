"""Support for the tests and the screenshots of `berth ui`."""
