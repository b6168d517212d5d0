"""`berth doctor`: checks the connection, the server and the user's rights.

- `command`: parses the command line, and runs the checks.
- `health_checks`: checks what a server reports.
- `access_checks`: tests the user's rights.
- `findings`: the result of a check, which `berth-server doctor` uses too.
"""
