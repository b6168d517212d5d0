"""Support for the tests of the example controller in `examples/job_controller`."""
