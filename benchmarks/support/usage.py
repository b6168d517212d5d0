"""Measures a whole Python process."""

import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

# A child inherits the peak memory of the process that forked it, so a small process in between starts and measures it.
_MEASURE: Final = """import resource, subprocess, sys
subprocess.run([sys.executable, "-c", *sys.argv[1:]], check=True, stdout=subprocess.DEVNULL)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(used.ru_utime + used.ru_stime, used.ru_maxrss)"""


class Usage(NamedTuple):
    """The CPU time and the peak memory of a process."""

    seconds: float
    mebibytes: float


def usage_of(words: Sequence[str | Path], environment: Mapping[str, str] | None = None) -> Usage:
    """Run `python -c` with these arguments, and discard its output."""
    seconds, kibibytes = subprocess.check_output([sys.executable, "-c", _MEASURE, *words], env=environment).split()  # noqa: S603 - ours
    return Usage(float(seconds), int(kibibytes) / 1024)
