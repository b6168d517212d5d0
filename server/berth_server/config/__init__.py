"""The server's configuration file, environment variables and flags, loaded and validated once."""
