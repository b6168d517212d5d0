"""Support for the tests of preemption that run on the service of `testkit.victims.preempting`."""
