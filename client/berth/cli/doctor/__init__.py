"""`berth doctor`: checks the connection, the server and the user's rights.

- `command`: parses the command line, and runs the checks.
- `checks`: checks the server's health and the user's rights.
- `findings`: the result of a check, which `berth-server doctor` uses too.
"""
