"""Standing reservations, which keep large items and gangs from starving behind a stream of small ones."""
