"""The bind pipeline, with a plugin that annotates a claim and then waits until the claim names a volume."""

import numpy as np
import pytest

from berth_server.api.ports import OutcomeUnknownError, RefusedError
from berth_server.framework.engine import Engine
from berth_server.framework.extension_points import FilterPlugin, PreBindWait, PreBindWrite
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import build
from berth_server.kinds.pod.plugins.base import KubeSchedulerMessages
from berth_server.objects.assumptions import Assumption
from berth_server.objects.writes import PatchObject
from berth_server.placement.binding.pre_bind import TIMEOUT_SECONDS
from testkit.harness import Harness
from testkit.kinds import pod_kind
from testkit.pods import SCHEDULING, claim_json, class_json, condition_of, node_json, node_of, pod_json

CLAIM = "PersistentVolumeClaim"


class Provisioning(KubeSchedulerMessages, FilterPlugin):
    NAME, REASONS = "Provisioning", ()
    HINTS = dict.fromkeys(REASONS)

    def prepare(self, item, view):
        return item.name if view.related(CLAIM, "ns", item.name) is not None else None

    def class_key(self, item):
        return item.name

    def filter(self, prepared, view, rows):
        return np.zeros(len(view.columns), np.uint8)[rows]

    def reserve(self, prepared, view, row):
        return (Assumption(self.NAME, ("ns", prepared), view._state.related["Pod", CLAIM, "ns", prepared].version),)

    def pre_bind(self, item, candidate, assumed, view, wall):
        claim = view._state.related["Pod", CLAIM, "ns", item.name]
        if claim.version == assumed[0].value:
            patch = {"metadata": {"annotations": {"node": candidate.name}}}
            return PreBindWrite([PatchObject(CLAIM, "ns", item.name, claim.uid, claim.version, patch)])
        return None if claim.value.volume else PreBindWait("a volume", [claim.uid])

    def roll_back(self, item, assumed, view):
        return ()


@pytest.fixture
async def harness():
    engines = {"Pod": Engine(build("default", (), (Provisioning,)))}
    objects = node_json(), claim_json("a"), class_json(), pod_json("a")
    started = await Harness(*objects, kinds=Kinds([pod_kind(SCHEDULING)]), engines=engines).start()
    yield started
    await started.service.stop()


async def settle(harness):
    for _ in range(3):
        await harness.drive()
        await harness.rest()


@pytest.mark.parametrize("failures", [[], [OutcomeUnknownError("timed out")]], ids=["answered", "unknown outcome"])
async def test_a_waiting_pod_blocks_no_other_and_is_bound_when_its_claim_is_ready(harness, failures):
    harness.store.failures += failures
    await settle(harness)
    harness.put(pod_json("b"))
    await settle(harness)
    assert (node_of(harness, "a"), node_of(harness, "b")) == ("", "n1")
    assert [each.waiting_for for each in harness.reservations] == ["a volume"]
    await harness.change(CLAIM, "a", {"spec": {"volumeName": "v"}})
    await settle(harness)
    assert node_of(harness, "a") == "n1"
    assert not harness.reservations
    assert not harness.service.attempts
    assert not harness.service.state.assumed.by_claimant


async def test_a_write_keeps_its_assumption_until_the_watch_shows_it(harness):
    await harness.driver.step(wait=0)
    await harness.rest()
    await harness.delete("Pod", "a")
    harness.pump("Pod")
    await harness.rest()
    assert not harness.reservations
    assert harness.service.state.assumed.by_claimant
    await settle(harness)
    assert not harness.service.state.assumed.by_claimant


async def test_a_claim_that_never_becomes_ready_times_out(harness):
    await settle(harness)
    harness.clock.advance(TIMEOUT_SECONDS)
    await settle(harness)
    assert not harness.reservations
    assert "timed out after 600 s waiting for a volume" in condition_of(harness, "a")["message"]


async def test_a_pod_names_the_missing_right(harness):
    harness.store.failures.append(RefusedError("forbidden", code=403, reason="Forbidden"))
    await settle(harness)
    assert "needs the right to patch persistentvolumeclaims" in condition_of(harness, "a")["message"]
