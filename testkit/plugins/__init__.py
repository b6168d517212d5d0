"""Support for the tests of custom plugins."""
