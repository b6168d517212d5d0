"""Support for the tests of preemption: `preempting` runs a whole service, `preemption` only the choice of victims."""
