"""The binding cycle: turns reservations into assignments."""
