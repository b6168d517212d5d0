"""Times previews of groups on random crowded clusters of 3 to 30 Nodes, with budgets, affinity and spread.

`python -m benchmarks.in_process.group_previews PYTHON` compares this Berth with that of another interpreter.
Both run at the same time. A faster search must not choose worse victims, so their costs are compared too.
"""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import count, islice
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

from testkit.property.preemption_worlds import CrowdedWorld

WORLDS: Final = 300
_PREVIEWER: Final = """
import asyncio, gc, json, sys, time
import berth, berth.embedded

async def preview(path):
    group = berth.composite_pod_group if path.endswith("CompositePodGroup.json") else berth.pod_group
    async with berth.embedded.serving(path) as address, berth.Client(address, deadline=70) as client:
        gc.collect()
        gc.freeze()
        began = time.process_time()
        answer = await client.preview_preemption(group("job", namespace="ns"))
        seconds = time.process_time() - began
    priority = max((victim.priority for victim in answer.victims), default=-(2**31))
    return seconds, [-len(answer.placements), answer.budget_violations, priority, len(answer.victims)]

asyncio.run(preview(sys.argv[1]))  # the first preview imports the search
print(json.dumps([asyncio.run(preview(path)) for path in sys.argv[1:]]))
"""
"""Uses only the public SDK, so that every release can run it."""


def _write_worlds(folder: Path) -> list[Path]:
    worlds = (CrowdedWorld(Random(seed)) for seed in count())
    with_groups = (world for world in worlds if world.kind != "Pod")
    paths = []
    for number, world in enumerate(islice(with_groups, WORLDS)):
        path = folder / f"{number}-{world.kind}.json"
        path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": world.objects}))
        paths.append(path)
    return paths


def _preview_all(python: str, paths: list[Path]) -> tuple[list[float], list[list[int]]]:
    """Return the CPU seconds and the cost of each preview."""
    results = json.loads(subprocess.check_output([python, "-c", _PREVIEWER, *paths]))  # noqa: S603 - the user's own
    return [seconds for seconds, _ in results], [cost for _, cost in results]


def main() -> None:
    """Print the comparison."""
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with TemporaryDirectory() as folder, ThreadPoolExecutor() as pool:
        paths = _write_worlds(Path(folder))
        other = pool.submit(_preview_all, sys.argv[1], paths)
        own_seconds, own_costs = _preview_all(sys.executable, paths)
        other_seconds, other_costs = other.result()

    for name, own, theirs in (
        ("slowest", max(own_seconds), max(other_seconds)),
        ("median", median(own_seconds), median(other_seconds)),
    ):
        print(f"{name}: {own:.2f} s against {theirs:.2f} s, a ratio of {own / theirs:.2f}")
    pairs = list(zip(own_costs, other_costs, strict=True))
    cheaper = sum(own < theirs for own, theirs in pairs)
    dearer = sum(own > theirs for own, theirs in pairs)
    print(f"of {WORLDS} choices, {cheaper} cost less and {dearer} cost more")


if __name__ == "__main__":
    main()
