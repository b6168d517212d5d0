"""Support for the tests of the workload library and its linter."""
