"""A remedy holds for the whole rollout, and says what Berth cannot see or has not checked."""

import pytest

from berth.plugins import Filter
from berth_server.api.explanation import ExplainPendingRequest
from berth_server.inspection.remedies import search
from testkit.explaining.asking import why
from testkit.explaining.controllers import revision, stateful_set
from testkit.explaining.waiting_pods import APART, ZONE, tainted
from testkit.objects.volumes import HOSTNAME, free_volume, mounts
from testkit.plugins.samples import BAD, failing
from testkit.plugins.staging import stage
from testkit.pods import claim_json, node_json, pod_json


def with_spec(thing, **fields):
    return thing | {"spec": thing["spec"] | fields}


async def remedies(*objects):
    return (await why(*objects, name=objects[-1]["metadata"]["name"])).remedies


@pytest.mark.parametrize("replicas", [2, 4], ids=["default-is-0", "default-is-1"])
async def test_an_edit_names_the_max_unavailable_that_it_relies_on(replicas):
    pods = revision(1, [*["n1"] * (replicas - 1), ""], replicas)
    *_, lowered = await remedies(node_json(cpu=str(replicas - 0.5)), *pods)
    assert "maxUnavailable at 1 or more. Berth cannot see" in lowered.phrase


async def test_an_edit_is_for_the_pending_pods_of_all_revisions():
    old, new = (revision(serial, [""], 2, cpu="9", affinity=APART) for serial in (1, 2))
    assert not await remedies(node_json(), *old, *new)


async def test_lower_requests_count_on_the_room_of_old_pods():
    (lowered,) = await remedies(node_json(cpu="4"), *revision(1, ["n1"] * 3, 3), *revision(2, [""], 3, cpu="9"))
    assert lowered.phrase == "requests of at most 1 cpu per Pod"


@pytest.mark.parametrize("wanted", ["n1", "n2"])
async def test_no_remedy_relies_on_which_old_pod_goes_first(wanted):
    pods = *revision(1, ["n1", "n2"], 2, cpu="2"), *revision(2, [""], 2, nodeSelector={HOSTNAME: wanted})
    assert not await remedies(node_json(), node_json("n2"), *pods)


@pytest.mark.parametrize(
    ("strategy", "revision_of_set"),
    [
        pytest.param({"rollingUpdate": {"partition": 1}}, "9", id="below-the-partition"),
        pytest.param({"type": "RollingUpdate"}, "9", id="only-a-type"),
        pytest.param({"type": "RollingUpdate"}, "1", id="only-a-type-and-fixed"),
    ],
)
async def test_a_pod_that_would_get_its_old_template_again_needs_a_partition(strategy, revision_of_set):
    owner, pod = stateful_set(2, revision_of_set, "9")
    owner["status"]["currentRevision"] = "9"
    (remedy,) = await remedies(node_json(), with_spec(owner, updateStrategy=strategy), pod)
    assert "partition to 0" in remedy.steps[0]
    assert remedy.delete_pods == ["web-0"]


async def test_no_edit_is_advised_for_a_template_that_only_the_partition_keeps():
    owner, pod = stateful_set(2, "1", "9")
    owner["status"]["currentRevision"] = "9"
    owner = with_spec(owner, updateStrategy={"rollingUpdate": {"partition": 1}})
    answer = await why(node_json(), owner, pod, name="web-0")
    assert "partition is lowered" in answer.cause.facts[-1]
    assert not answer.remedies


async def test_the_successor_of_an_outdated_pod_needs_the_zone_of_its_volume():
    owner, pod = stateful_set(1, "2", "9")
    first, *_ = await remedies(
        *(node_json(zone, labels={ZONE: zone}) for zone in "ab"),
        *(pod_json(f"on-{zone}", on=zone) for zone in "ab"),
        *(free_volume("v", on=["b"], key=ZONE), claim_json("data-web-0", "v")),
        with_spec(owner, volumeClaimTemplates=[{"metadata": {"name": "data"}}]),
        with_spec(pod, volumes=mounts("data-web-0")),
    )
    assert first.like == "b"


@pytest.mark.parametrize(
    ("replicas", "want"),
    [(2, ["Node n1 repaired", "1 more Node like n1"]), (3, ["2 more Nodes like n1"])],
    ids=["enough", "too-small"],
)
async def test_later_replicas_follow_on_a_repaired_or_copied_node(replicas, want):
    dead = tainted("n1", "node.kubernetes.io/unreachable")
    dead["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    found = await remedies(dead, *stateful_set(replicas, "1", "1"))
    assert [(remedy.message, remedy.items) for remedy in found] == [(message, replicas) for message in want]


@pytest.mark.parametrize(
    "objects",
    [[*stateful_set(2, "9", "9")], [*revision(1, ["n1"], 1), *revision(2, [""], 1, cpu="9")]],
    ids=["stateful-set", "deployment"],
)
@pytest.mark.parametrize("is_readable", [True, False], ids=["too-large", "unknown-controller"])
async def test_a_remedy_says_that_it_was_not_rehearsed(objects, is_readable, monkeypatch):
    monkeypatch.setattr(search, "WORK_PER_CYCLE", search.WORK_FOR_ONE_REQUEST)
    objects = [thing for thing in objects if is_readable or thing["kind"] == "Pod"]
    (remedy,) = await remedies(node_json(), *objects)
    assert "checked only for the Pods that are Pending now" in remedy.steps[-1]


async def test_a_plugin_may_fail_on_the_node_of_an_old_pod():
    *others, new = *revision(1, ["n1"], 1, cpu="2"), *revision(2, [""], 1)
    new["metadata"]["labels"] |= BAD
    harness = await stage([failing(Filter)], node_json(labels={"odd": "yes"}), *others, new)
    (cause,) = (await harness.inspector.explain_pending(ExplainPendingRequest())).causes
    assert (cause.summary, cause.example.remedies) == ("insufficient cpu", [])
