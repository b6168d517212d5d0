"""`berth why` on a dump of 2,000 Nodes and 50,000 Pods, compared with only `json.load`. Each is a whole process.

BERTH_DUMP_NODES sets another size. The figures are CPU seconds and peak memory.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.measure import Figure
from benchmarks.starting import COMMAND
from testkit import large_dump

NODES: Final = int(os.environ.get("BERTH_DUMP_NODES") or 2000)
ROUNDS: Final = 3
LOAD: Final = "import json, sys; json.load(open(sys.argv[1]))"
# A child inherits the peak memory of the process that forked it, so a small process in between starts and measures it.
MEASURE: Final = """import resource, subprocess, sys
subprocess.run([sys.executable, "-c", *sys.argv[1:]], check=True, stdout=subprocess.DEVNULL)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(used.ru_utime + used.ru_stime, used.ru_maxrss)"""


def reading() -> Iterator[Figure]:
    """Yield the CPU time and the peak memory of each way to read the dump."""
    with tempfile.TemporaryDirectory() as folder:
        whole, tenth = Path(folder, "whole.json"), Path(folder, "tenth.json")
        for path, nodes in ((whole, NODES), (tenth, NODES // 10)):
            large_dump.write(path, nodes)
        # The first round compiles the bytecode, as pip does on installation.
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("BERTH_", "PYTHON"))}
        figures = partial(_figures, {**kept, "PYTHONPYCACHEPREFIX": folder, "HOME": folder})
        why = (COMMAND, "why", f"pod/{large_dump.PENDING}", "-n", "default", "--cluster")
        yield from figures("large dump, json.load", LOAD, whole)
        yield from figures("large dump, berth why", *why, whole)
        yield from figures("large dump, berth why, a tenth", *why, tenth)


def _figures(environment: dict[str, str], name: str, *words: str | Path) -> Iterator[Figure]:
    command = [sys.executable, "-c", MEASURE, *words]
    rounds = (subprocess.check_output(command, text=True, env=environment).split() for _ in range(ROUNDS))  # noqa: S603 - ours
    seconds, kibibytes = min((float(cpu), int(memory)) for cpu, memory in rounds)
    yield Figure(f"{name}: CPU", seconds, f"{seconds:.2f} s")
    yield Figure(f"{name}: memory", kibibytes / 1024, f"{kibibytes / 1024:,.0f} MiB")
