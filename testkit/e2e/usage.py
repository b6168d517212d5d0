"""What a running process has used, according to Linux's /proc."""

import os
import re
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Usage:
    """The peak of resident memory, and the CPU time of all threads, since the process started."""

    peak_mib: float
    cpu_seconds: float


def usage_of(pid: int) -> Usage:
    (kib,) = re.findall(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return Usage(int(kib) / 1024, (int(user) + int(system)) / os.sysconf("SC_CLK_TCK"))
