"""Chooses the victims of a preemption. `choice.choose` is the entry point. It does no I/O and changes nothing."""
