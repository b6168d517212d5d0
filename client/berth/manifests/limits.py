"""The one place that opens a user's file, and the limits on what is read from it. It needs only the standard library.

A path may name a pipe or a device, whose size is unknown, so the limits apply to the bytes as they arrive.
"""

import errno
import os
from pathlib import Path
from typing import Final

SETTINGS_LIMIT: Final = 16 * 2**20
"""The most bytes in a configuration file, kubeconfig, token, key or certificate. 1,000 clusters take a third of it."""


class TooLargeError(OSError):
    """An input is past a limit. `strerror` has the limit and the fix, so it prints as any other failed read does."""

    def __init__(self, problem: str) -> None:
        super().__init__(errno.EFBIG, problem)

    def __str__(self) -> str:
        return str(self.strerror)


def read_bytes(path: str | os.PathLike[str]) -> bytes:
    """Return the content of a file of settings or credentials. Raises OSError, such as TooLargeError."""
    with Path(path).open("rb") as file:
        data = file.read(SETTINGS_LIMIT + 1)
    if len(data) > SETTINGS_LIMIT:
        raise TooLargeError(f"is larger than the limit of {SETTINGS_LIMIT >> 20} MiB; check that it is the right file")
    return data


def problem_of(error: OSError) -> str:
    """Return why a file cannot be read, as a phrase to follow its name."""
    problem = error.strerror or str(error)
    return problem[:1].lower() + problem[1:]
