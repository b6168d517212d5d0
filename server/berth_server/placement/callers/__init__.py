"""What a caller needs, and a driver does not, to rely on a reservation."""
