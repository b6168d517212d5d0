"""The machine of holds: preemption, standing reservations, retries, claims and gangs, all at once."""
