"""`berth why` on a dump of 2,000 Nodes and 50,000 Pods, compared with only `json.load`. Each is a whole process.

BERTH_DUMP_NODES sets another size. The figures are CPU seconds and peak memory.
"""

import os
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from benchmarks.commands.starting import COMMAND
from benchmarks.support.measure import Figure, without_drift
from benchmarks.support.usage import usage_of
from testkit.files import large_dump

NODES: Final = int(os.environ.get("BERTH_DUMP_NODES") or 2000)
TURNS: Final = 5
LOAD: Final = "import json, sys; json.load(open(sys.argv[1]))"


def reading() -> Iterator[Figure]:
    """Yield the CPU time and the peak memory of each way to read the dump."""
    with tempfile.TemporaryDirectory() as folder:
        whole, tenth = Path(folder, "whole.json"), Path(folder, "tenth.json")
        for path, nodes in ((whole, NODES), (tenth, NODES // 10)):
            large_dump.write(path, nodes)
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("BERTH_", "PYTHON"))}
        environment = {**kept, "PYTHONPYCACHEPREFIX": folder, "HOME": folder}
        why = (COMMAND, "why", f"pod/{large_dump.PENDING}", "-n", "default", "--cluster")
        usage_of((*why, tenth), environment)  # compiles the bytecode, as pip does on installation
        ways: dict[str, Sequence[str | Path]] = {
            "json.load": (LOAD, whole),
            "berth why": (*why, whole),
            "berth why, a tenth": (*why, tenth),
        }
        turns = [[usage_of(words, environment) for words in ways.values()] for _ in range(TURNS)]
    speeds = without_drift([[1 / usage.seconds for usage in turn] for turn in turns])
    for name, speed, usage in zip(ways, speeds, turns[-1], strict=True):
        yield Figure(f"large dump, {name}: CPU", 1 / speed, f"{1 / speed:.2f} s")
        yield Figure(f"large dump, {name}: memory", usage.mebibytes, f"{usage.mebibytes:,.0f} MiB")
