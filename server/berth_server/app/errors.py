"""The error with which a command of `berth-server` reports a problem that the operator can fix."""


class StartError(Exception):
    """The server cannot start. The message is for the operator, with one sentence on each line."""
