"""Backlogs whose items all differ, and the candidates for which they wait."""

from testkit.builders import ago, avoids, joins, run, runtime_pod, term, workspace
from testkit.pods import node_json, pod_json

CANDIDATES = 20


def _memory(number, **more):
    return {"requests": {"memory": 100 + number, **more}}


def _in_set(name, affinity):
    return {"labels": {"set": name}, "affinity": affinity(term(set=name))}


RUNS = {
    "equal Runs": lambda _: {},
    "own memory": _memory,
    "scarce memory": lambda number: _memory(600_000 + number * 7919 % 100_000),
    "scarce GPUs": lambda number: _memory(number, gpu=1),
    "own timeout": lambda number: {"timeout": f"{100 + number}s"},
    "own workspace": lambda number: {"workspace": f"w{number}"},
    "sessions": lambda number: _memory(number) | {"mode": {"session": {}}},
    "one to a Pod": lambda number: _memory(number) | _in_set("all", avoids),
    "fives apart": lambda number: _in_set(f"s{number // 5}", avoids),
    "pairs together": lambda number: _in_set(f"s{number // 2}", joins),
}
PODS = {"equal Pods": lambda _: "1100m", "unequal Pods": lambda number: f"{1100 + number % 900}m"}


def backlog(shape, count):
    """Return the candidates and `count` items, whose names are in the order of their age."""
    if shape in PODS:
        control_plane = node_json("control-plane", taints=[{"key": "control-plane", "effect": "NoSchedule"}])
        others = [control_plane, *(node_json(f"n{number}") for number in range(CANDIDATES))]
        items = [pod_json(f"i{number:06}", cpu=PODS[shape](number)) for number in range(count)]
        for number, pod in enumerate(items if shape == "unequal Pods" else ()):
            pod["spec"]["containers"][0]["resources"]["requests"]["memory"] = f"{1 + number}Ki"
    else:
        capacity = {"runs": 2, "gpu": 1, "memory": 1_000_000}
        others = [runtime_pod(f"p{number}", capacity=capacity) for number in range(CANDIDATES)]
        items = [run(f"i{number:06}", **RUNS[shape](number)) for number in range(count)]
    if shape == "own workspace":
        others += [workspace(f"w{number}", bound=f"p{number % CANDIDATES}") for number in range(count)]
    for item in items:
        item["metadata"]["creationTimestamp"] = ago(60)
    return [*others, *items]
