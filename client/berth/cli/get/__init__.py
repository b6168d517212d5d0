"""`berth get`: lists objects.

- `command`: parses the command line, and makes the calls.
- `columns`: the columns of each table.
- `changes`: the rows of `get --watch`.
"""
