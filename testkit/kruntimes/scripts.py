"""Interprets the few shell commands that a played Run can have, so that its manifest would also work on kruntimes.

`sleep SECONDS` takes time, `touch FILE` and `cat FILE` use the workspace, and `exit CODE` ends the script. Commands are
joined by `&&`, `;` or a new line. The first that fails ends the script, and any other command succeeds at once.
"""

import re
from typing import NamedTuple


class Result(NamedTuple):
    seconds: float
    has_failed: bool = False
    missed_file: str = ""


def execute(script: str, files: set[str]) -> Result:
    """Return how the script will end. Its files are there from its start on."""
    seconds = 0.0
    for command in re.split(r"&&|;|\n", script):
        match command.split():
            case ["sleep", duration]:
                seconds += float(duration)
            case ["touch", file]:
                files.add(file)
            case ["cat", file] if file not in files:
                return Result(seconds, has_failed=True, missed_file=file)
            case ["exit", code]:
                return Result(seconds, has_failed=code != "0")
    return Result(seconds)
