"""Prints text and data.

- `lines`: lines with an indentation and a role, which the web pages use too.
- `table`: aligned columns, and text that is safe to print.
- `printing`: JSON, YAML and lines.
- `terminal`: colours and the progress line.
"""
