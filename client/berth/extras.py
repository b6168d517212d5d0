"""The error message for an optional dependency (a pip extra) that is not installed.

This module imports nothing, so that it works in any installation.
"""

INSTALL = "in a clone of Berth, run `pipx install --force '.[all]'`, or `pip install '.[all]'` in a virtual environment"


def missing(what: str, extra: str) -> str:
    """Return the error for a command or feature whose extra is not installed."""
    return f"{what} needs the extra [{extra}]: {INSTALL}"
