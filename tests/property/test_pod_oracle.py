"""Compares Pod scheduling with the oracle on random worlds: feasible Nodes, reasons, scores and the choice."""

from random import Random

import pytest

from berth_server.kinds.pod.plugins import PLUGINS
from testkit.oracle.pods.random_pods import pod
from testkit.oracle.pods.rules import WEIGHTS, judge
from testkit.oracle.pods.worlds import add_services, nominate, world
from testkit.pods import POD_PROFILE
from testkit.property.pod_service import PodService, objects_of
from testkit.sampling import sampled
from testkit.seeds import base_seed

CHUNKS, WORLDS_A_CHUNK = 8, 50
NEVER_ON_AN_API_SERVER = {"OtherNode", "InvalidNode", "ClaimNotFound"}
"""Reasons for Pods that name their Node, for manifests that an API server rejects, and for missing claims."""
IN_VOLUME_TABLES = {
    *("ClaimLost", "ClaimDeleting", "ClaimInUse", "ClaimNotOwned", "ClaimUnbound"),
    *("VolumeNotFound", "DiskConflict", "DriverNotInstalled"),
}
"""The oracle's worlds have only healthy, bound claims. test_volumes.py and test_hints.py cover these reasons."""


@pytest.mark.one_in(2)
@pytest.mark.parametrize("chunk", sampled(range(CHUNKS), 2))
async def test_the_service_agrees_with_the_oracle(chunk: int) -> None:
    """Pods are placed in sequence, some of the same class, and each goes to one of the oracle's best Nodes."""
    for number in range(chunk * WORLDS_A_CHUNK, (chunk + 1) * WORLDS_A_CHUNK):
        rng = Random(base_seed() * 100_003 + number)
        there, service = world(rng), PodService()
        if rng.random() < 0.3:
            nominate(rng, there)
        add_services(rng, there)
        shapes = [pod(rng, name, there.claims) for name in ("shape-1", "shape-2")]
        for turn in range(4):
            shape = shapes[turn == 1]
            new = {**shape, "metadata": shape["metadata"] | {"name": f"new-{turn}", "uid": f"uid-new-{turn}"}}
            new["spec"] = shape["spec"] | {"priority": rng.choice((0, 5, 10))}
            service.translate([*objects_of(there), new])
            got, chosen = await service.judge(new["metadata"]["namespace"], f"new-{turn}")
            want = judge(there, new)
            assert got == want, f"world {number}, turn {turn}"
            assert chosen == min(want.best, default="")
            if chosen:
                there.pods.append({**new, "spec": new["spec"] | {"nodeName": chosen}})


@pytest.mark.costly
def test_room_that_was_made_for_others_tells_in_the_worlds() -> None:
    """In some worlds a nomination makes a Node reject a low-priority Pod but accept a high-priority one."""
    told = 0
    for number in range(100):
        rng = Random(number)
        there = world(rng)
        nominate(rng, there)
        low = pod(rng, "new", there.claims)
        high = {**low, "spec": low["spec"] | {"priority": 11}}
        told += judge(there, low).rejections.keys() > judge(there, high).rejections.keys()
    assert told >= 5


@pytest.mark.costly
def test_the_worlds_give_every_reason_and_let_every_score_tell_nodes_apart() -> None:
    """Uses fixed seeds, so the result is the same in every run."""
    seen: set[str] = set()
    for number in range(400):
        rng = Random(number)
        there = world(rng)
        verdict = judge(there, pod(rng, "new", there.claims))
        seen |= {rejection.reason for rejection in verdict.rejections.values()}
        seen |= {key for key in WEIGHTS if len({scores[key] for scores in verdict.scores.values()}) > 1}
    wanted = {reason for plugin in PLUGINS for reason in getattr(plugin, "REASONS", ())} - NEVER_ON_AN_API_SERVER
    wanted.remove("ReservedForWaiting")  # it depends on the queue, not on the objects
    wanted.remove("AddedNodeAffinity")  # it needs a profile; `test_agreement.py` compares it with kube-scheduler
    of_claims = {name for plugin in POD_PROFILE.reservers for name in (plugin.NAME, *plugin.REASONS)}
    assert seen == ((wanted - IN_VOLUME_TABLES) | WEIGHTS.keys()) - of_claims
