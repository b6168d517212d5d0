"""For each reason why a Run waits: a cluster in which the Run waits, and the events that must wake the Run."""

from typing import Any

from berth_server.config.file import PluginConfig
from berth_server.framework.engine import Engine
from berth_server.framework.profile import build
from berth_server.kinds.run.plugins import PLUGINS
from testkit.builders import Json, ago, avoids, joins, run, runtime_pod, term, workspace
from testkit.harness import Harness
from testkit.property.wake_events import Event, annotate, capacity, comes, gone, label, ready, spec, status

ENGINES = {
    unbound: Engine(build("default", [PluginConfig("WorkspacePlacement", arguments={"unbound": unbound})], PLUGINS))
    for unbound in ("auto", "ignore", "wait")
}
P1 = runtime_pod("p1", capacity={"runs": 1})
P2 = runtime_pod("p2", capacity={"runs": 2})
ELSEWHERE = runtime_pod("q1", runtime="js")
HOLDER = run("holder", on=P1)
DB = {"role": "db"}
TARGET = run("holder", labels=DB, on=P2)
FAR_TARGET = run("holder", labels=DB, on=ELSEWHERE)
REPELLER = run("holder", affinity=avoids(term(role="web")), on=P2)
STALE = runtime_pod("p1", stamp=ago(20))
AHEAD = runtime_pod("p1", stamp=ago(-40))
WAITS = {"WorkspaceNotFound", "WorkspacePending"}


def wants(name: str = "a", **spec: Any) -> Json:
    return run(name, **spec)


async def _run_ends(harness: Harness) -> None:
    await harness.set_status("Run", "holder", phase="Succeeded")


async def _run_moves(harness: Harness) -> None:
    await harness.set_status("Run", "holder", assignedPod="q1", assignedPodUID="ns/q1")


async def _more_room_unseen(harness: Harness) -> None:
    """Recreate the Pod with more capacity, without delivering the events of its deletion."""
    await harness.set_ready("p1", "False")
    harness.pump()
    raw = harness.api.get(harness.ref("Pod", "p1"))
    raw["metadata"]["annotations"]["kruntimes.io/capacity.runs"] = "2"
    raw["status"]["conditions"][0]["status"] = "True"
    await harness.delete("Pod", "p1")
    harness.skip("Pod")
    harness.put(raw)


async def _repaired_with_more_room(harness: Harness) -> None:
    await harness.set_capacity("p1", runs="broken")
    harness.pump()
    await harness.set_capacity("p1", runs=2)


AFFINE = wants(affinity=joins(term(role="db")))
SEED = wants(affinity=joins(term(role="db")), labels=DB)
SHY = wants(affinity=avoids(term(role="db")))
WEB = wants(labels={"role": "web"})
BOUND = wants(workspace="w")
HINTS: list[tuple[str, list[Json], dict[str, Event]]] = [
    ("NoRuntimePods", [wants()], {"a Pod comes": comes(P1)}),
    ("NoRuntimePods", [wants(), ELSEWHERE], {"a Pod is relabelled": label("Pod", "q1", runtime="py")}),
    ("RuntimePodTerminating", [wants(), runtime_pod("p1", terminating=True)], {"another comes": comes(P2)}),
    ("RuntimePodNotReady", [wants(), runtime_pod("p1", ready="False")], {"ready": ready(), "another": comes(P2)}),
    ("StaleHeartbeat", [wants(), STALE], {"a heartbeat": ready(stamp=ago(0)), "another": comes(P2)}),
    ("SkewedClock", [wants(), AHEAD], {"clock mended": ready(stamp=ago(0)), "another": comes(P2)}),
    (
        "InvalidCapacity",
        [wants(), runtime_pod("p1", capacity={"runs": "x"})],
        {"mended": capacity(runs=1), "another": comes(P2)},
    ),
    (
        "ResourceNotAdvertised",
        [wants(requests={"gpu": 1}), P1],
        {"advertised": capacity(gpu=1), "another": comes(runtime_pod("p2", capacity={"gpu": 1}))},
    ),
    (
        "InsufficientCapacity",
        [wants(), P1, HOLDER, ELSEWHERE],
        {
            "capacity goes up": capacity(runs=2),
            "an active Run ends": _run_ends,
            "an active Run is deleted": gone("Run", "holder"),
            "an active Run moves": _run_moves,
            "another Pod comes": comes(P2),
            "a Pod of another pool is relabelled": label("Pod", "q1", runtime="py"),
            "the Pod is back with more room": _more_room_unseen,
            "the Pod is mended with more room": _repaired_with_more_room,
        },
    ),
    (
        "InsufficientCapacity",
        [
            wants(requests={"gpu": 2}),
            runtime_pod("p1", capacity={"gpu": 2}),
            run("holder", requests={"gpu": 1}, on=P1),
        ],
        {"an active Run asks for less": spec("Run", "holder", resources={"requests": {"gpu": 0}})},
    ),
    (
        "WorkspaceMismatch",
        [BOUND, P1, workspace(runtime="js", phase="Pending")],
        {
            "workspace changes": spec("PersistentWorkspace", "w", runtime="py"),
            "it goes": gone("PersistentWorkspace", "w"),
        },
    ),
    (
        "WorkspaceLost",
        [BOUND, P1, workspace(bound="p9")],
        {
            "its Pod comes": comes(runtime_pod("p9")),
            "bound elsewhere": status("PersistentWorkspace", "w", boundPod="p1"),
            "unbound": status("PersistentWorkspace", "w", phase="Pending"),
        },
    ),
    (
        "WorkspacePinned",
        [BOUND, P1, ELSEWHERE, workspace(bound="q1")],
        {
            "its Pod changes pool": label("Pod", "q1", runtime="py"),
            "bound elsewhere": status("PersistentWorkspace", "w", boundPod="p1"),
        },
    ),
    (
        "HeldBySession",
        [wants(), P2, run("holder", on=P2, mode={"session": {}})],
        {"it ends": _run_ends, "another Pod comes": comes(P1)},
    ),
    (
        "SessionNeedsEmptyPod",
        [wants(mode={"session": {}}), P2, TARGET],
        {"the Run ends": _run_ends, "another Pod comes": comes(P1)},
    ),
    ("WorkspaceNotFound", [BOUND, P1], {"it comes": comes(workspace())}),
    (
        "WorkspacePending",
        [BOUND, P1, workspace(phase="Pending")],
        {"it is bound": status("PersistentWorkspace", "w", phase="Bound")},
    ),
    (
        "UnsatisfiedRunAffinity",
        [AFFINE, P2, run("b", labels=DB, affinity=joins(term(role="gone")))],
        {
            "a target comes": comes(TARGET),
            "a Run becomes a target": lambda h: _two(h, comes(run("holder", on=P2)), label("Run", "holder", role="db")),
            "a Run is bound and becomes the target": spec("Run", "b", affinity=None),
        },
    ),
    (
        "UnsatisfiedRunAffinity",
        [AFFINE, P2, ELSEWHERE, FAR_TARGET],
        {
            "its target's Pod changes pool": label("Pod", "q1", runtime="py"),
            "its target moves": status("Run", "holder", assignedPod="p2", assignedPodUID="ns/p2"),
        },
    ),
    (
        "UnsatisfiedRunAffinity",
        [SEED, P2, ELSEWHERE, FAR_TARGET],
        {
            "the target elsewhere ends": _run_ends,
            "the target elsewhere is no target any more": label("Run", "holder", role="web"),
            "the Pod elsewhere goes": gone("Pod", "q1"),
        },
    ),
    (
        "UnsatisfiedRunAntiAffinity",
        [SHY, P2, TARGET],
        {
            "the target ends": _run_ends,
            "the target is deleted": gone("Run", "holder"),
            "the target is none any more": label("Run", "holder", role="web"),
            "another Pod comes": comes(runtime_pod("p3")),
        },
    ),
    (
        "ExistingRunAntiAffinity",
        [WEB, P2, REPELLER],
        {
            "the repeller ends": _run_ends,
            "the repeller is deleted": gone("Run", "holder"),
            "the repeller repels no more": spec("Run", "holder", affinity=None),
            "its own labels change": label("Run", "a", role="db"),
            "another Pod comes": comes(runtime_pod("p3")),
        },
    ),
    (
        "UnsupportedField",
        [wants(affinity=joins({**term(role="db"), "topologyKey": "zone"})), P1],
        {"the Run changes": spec("Run", "a", affinity=None)},
    ),
    (
        "MemberOfGroup",
        [run("a", annotations={"berth.dev/pod-group-name": "g"}), P1],
        {"the link goes": annotate(**{"berth.dev/pod-group-name": None})},
    ),
]


async def _two(harness: Harness, *events: Event) -> None:
    for event in events:
        await event(harness)
        harness.pump()
