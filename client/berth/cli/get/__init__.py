"""`berth get`: lists objects.

- `command`: parses the command line, makes the calls, and prints the rows.
- `columns`: the columns of each table.
"""
