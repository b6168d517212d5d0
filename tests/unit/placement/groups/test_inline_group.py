"""PlanGroup on manifests, from the SDK's request to the response: it predicts the result of applying them."""

from typing import Any

import pytest

import berth
from berth.v1.group_service_pb2 import PlanGroupResponse
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.group_results import GroupOutcome, PlanGroupResult
from berth_server.objects.admission import Admitted
from berth_server.placement.groups.inline_group import Draft
from berth_server.rpc.codec.decode_groups import plan_group_request
from berth_server.rpc.codec.responses import encoded
from testkit.builders import Json
from testkit.fakes.clock import no_pause
from testkit.groups.calls import goes
from testkit.groups.group_objects import RACK, composite, member_pod, pod_group, stage
from testkit.groups.members import KINDS, Members
from testkit.harness import Harness
from testkit.invariants import canonical
from testkit.pods import node_json, pod_json
from testkit.soaks.fuzz import Fuzzer

both_kinds = pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)
GANG: Json = {"schedulingPolicy": {"gang": {}}}


async def asked(harness: Harness, *objects: Any) -> PlanGroupResult:
    """Call PlanGroup, and check that the state is unchanged."""
    state = harness.service.state
    before = canonical(state), list(state.groups), state.generation
    answer = await harness.service.plan_group(
        await plan_group_request(berth.inline_group(*objects), no_pause(), deadline=None)
    )
    assert (canonical(state), list(state.groups), state.generation) == before
    return answer


def owner(kind: str, *, linked: bool = True, **spec: Any) -> Json:
    """Build a workload object with a Pod template."""
    spec["template"] = {"spec": (member_pod if linked else pod_json)("w")["spec"]}
    spec = {"jobTemplate": {"spec": spec}} if kind == "CronJob" else spec
    return {"kind": kind, "metadata": {"name": "w", "namespace": "ns"}, "spec": spec}


@both_kinds
@pytest.mark.parametrize(("size", "want_placed"), [(2, 3), (4, 5), (6, 0)])
async def test_the_answer_is_what_then_happens(kind: Members, size: int, want_placed: int) -> None:
    """Every member is bound to the predicted candidate, or no member is bound."""
    harness = await stage(*kind.place("p", 3, rack="a"), *kind.place("q", 3, rack="b"), *kind.place("r", 2, rack="b"))
    groups = [composite("c", 2), pod_group("g", size, parent="c", key=RACK), pod_group("h", 1, parent="c")]
    workload = {"kind": "Workload"}
    answer = await asked(harness, workload, *groups, (kind.member("w"), size), kind.member("lead", "h"))
    assert answer.root is not None
    members = [each for child in answer.root.children for each in child.members]
    assert {answer.root.group.uid, *(each.uid for each in members)} == {""}
    for each in (*groups, *(kind.member(f"w-{n}") for n in range(size)), kind.member("lead", "h")):
        harness.put(each)
    harness.pump()
    await harness.drive()
    assert kind.placed(harness) == {each.name: each.candidate.name for each in members if each.candidate}
    assert len(kind.placed(harness)) == want_placed


@pytest.mark.parametrize(
    ("objects", "want_minimum", "want_members"),
    [
        pytest.param([pod_group(), owner("Deployment", replicas=3)], 2, 3, id="replicas"),
        pytest.param([pod_group(), (owner("StatefulSet", replicas=3), 5)], 2, 5, id="count wins"),
        pytest.param([pod_group(), owner("Job", parallelism=4, completions=3)], 2, 3, id="few completions"),
        pytest.param([owner("Job", linked=False, parallelism=4, scheduling=GANG)], 4, 4, id="a gang Job"),
        pytest.param([owner("CronJob", linked=False, parallelism=2, scheduling={})], 1, 2, id="a basic CronJob"),
    ],
)
async def test_templates(objects: list[Any], want_minimum: int, want_members: int) -> None:
    """A template expands to as many Pods as its controller would create at once."""
    answer = await asked(await stage(node_json("n", cpu="9")), *objects)
    assert answer.root is not None
    assert (answer.root.counts.minimum, list(goes(answer))) == (want_minimum, [f"w-{n}" for n in range(want_members)])


@both_kinds
async def test_manifests_are_laid_over_the_cluster(kind: Members) -> None:
    """Manifests add to a tree or replace part of it. A running member stays and pins the domain."""
    harness = await stage(
        *kind.place("p", 3, rack="a"),
        *kind.place("q", 9, rack="b"),
        composite("c", 1, priority=7),
        pod_group("g", 3, parent="c", key=RACK, priority=7),
        kind.member("a", on="p"),
        kind.member("b"),
    )
    assert (await asked(harness, kind.member("a"), kind.member("b"))).reason == "WaitingForGroupMembers"
    for objects, want in (([kind.member("a"), kind.member("c")], 2), ([pod_group("g", 2, parent="c", key=RACK)], 1)):
        root = (await asked(harness, *objects)).root
        assert root is not None
        assert (root.children[0].domain, root.counts.scheduled, root.counts.placed) == ("a", 1, want)


@pytest.mark.parametrize(
    ("objects", "want_outcome"),
    [
        pytest.param([member_pod("a")], GroupOutcome.HELD, id="no group"),
        pytest.param([pod_group(parent="c")], GroupOutcome.HELD, id="no parent"),
        pytest.param([composite("c", parent="c")], GroupOutcome.POD_GROUP_ERROR, id="its own parent"),
        pytest.param([pod_group(minimum=0)], GroupOutcome.POD_GROUP_ERROR, id="minCount 0"),
        pytest.param([pod_group(), (member_pod("a", cpu="x"), 2)], GroupOutcome.UNRESOLVABLE, id="invalid members"),
    ],
)
async def test_a_tree_that_would_never_be_placed(objects: list[Any], want_outcome: GroupOutcome) -> None:
    """The outcome is the one that the same objects would have in the cluster."""
    assert (await asked(await stage(node_json("n")), *objects)).outcome is want_outcome


@pytest.mark.parametrize(
    ("objects", "want_field"),
    [
        pytest.param([], "", id="nothing"),
        pytest.param([{}] * 1001, "", id="too many objects"),
        pytest.param([(member_pod("a"), 5001)], "", id="too many members"),
        pytest.param([{"kind": ["Pod"]}], "[0].manifest.kind", id="kind"),
        pytest.param([(pod_group(), 2)], "[0].count", id="copies of a group"),
        pytest.param([(member_pod("a"), -1)], "[0].count", id="negative count"),
        pytest.param([owner("Job", parallelism="4")], "[0].manifest.spec.parallelism", id="parallelism"),
        pytest.param([{"kind": "Job", "spec": 3}], "[0].manifest.spec", id="no template"),
        pytest.param([pod_group(priority="high")], "[0].manifest", id="wrong type"),
        pytest.param([pod_group(), pod_json("a")], "[1].manifest", id="no link"),
        pytest.param([pod_group(), member_pod("a", on="n")], "[1].manifest", id="nodeName"),
        pytest.param([pod_group(), pod_group("h")], "[1].manifest", id="two trees"),
        pytest.param([(member_pod("a"), 2), member_pod("a-1")], "[1].manifest.metadata.name", id="a name twice"),
        pytest.param([pod_group(), member_pod("a", namespace="b")], "[1].manifest.metadata.namespace", id="namespaces"),
    ],
)
async def test_bad_input(objects: list[Any], want_field: str) -> None:
    """One violation names the manifest that is wrong."""
    with pytest.raises(PlacementError) as caught:
        await asked(await stage(), *objects)
    assert caught.value.reason is Reason.INVALID_FIELD
    assert [each.field for each in caught.value.violations] == [f"inline_group.objects{want_field}"]


@pytest.mark.costly
async def test_mangled_manifests_get_an_answer_or_a_violation() -> None:
    """A value of any JSON type in any position never causes an internal error."""
    harness, fuzzer = await stage(node_json("n", labels={"zone": "a"})), Fuzzer(1)
    seen: set[object] = set()
    for number in range(1500):
        try:
            answer = await asked(harness, *(fuzzer.manifest() for _ in range(1 + number % 2)))
            seen.add(encoded(PlanGroupResponse, answer).reason)
        except PlacementError as error:
            seen.add(error.reason)
    assert seen >= {Reason.INVALID_FIELD, "Unschedulable", "PodGroupError"}


@pytest.mark.parametrize(
    ("priority", "own", "want_miss"), [(10, 0, None), (5, 10, "lacks 1 member: needs 2 cpu, has 1 free")]
)
async def test_room_that_is_kept_for_a_nominated_pod(priority: int, own: int, want_miss: str | None) -> None:
    """The group's priority decides whether the nominated capacity is free, in the outcome and in the nearest miss."""
    harness = await stage(node_json(cpu="2"), pod_json("rival", priority=7, status={"nominatedNodeName": "n1"}))
    root = (await asked(harness, pod_group(priority=priority), (member_pod("a", priority=own), 2))).root
    assert root is not None
    assert (root.nearest_miss and root.nearest_miss.message) == want_miss


@pytest.mark.parametrize("linked", [True, False], ids=["names its PodGroup", "brings its PodGroup"])
@pytest.mark.parametrize(("parallelism", "want_placed"), [(2, 1), (3, 2)])
async def test_a_job_that_exists(parallelism: int, want_placed: int, *, linked: bool) -> None:
    """Its Pods and its PodGroup have generated names. They count once, and a failed Pod is replaced."""
    labels = {"batch.kubernetes.io/job-name": "w"}
    harness = await stage(
        node_json(cpu="9"),
        pod_group(),
        member_pod("w-runs", on="n1", labels=labels),
        member_pod("w-0", labels=labels),
        member_pod("w-failed", on="n1", phase="Failed", labels=labels),
        member_pod("w-foreign", "h", namespace="other", labels=labels),
    )
    root = (await asked(harness, owner("Job", linked=linked, parallelism=parallelism, scheduling=GANG))).root
    assert root is not None
    assert (root.group.name, root.counts.scheduled, root.counts.placed) == ("g", 1, want_placed)


@pytest.mark.parametrize("label", ["batch.kubernetes.io/job-name", "job-name"])
async def test_pods_of_a_job_carry_its_name(label: str) -> None:
    """The API server adds these labels, and Jobs select their own Pods by them."""
    term = {"labelSelector": {"matchLabels": {label: "w"}}, "topologyKey": "kubernetes.io/hostname"}
    job = owner("Job", linked=False, parallelism=2, scheduling=GANG)
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    job["spec"]["template"]["spec"]["affinity"] = apart
    assert (await asked(await stage(node_json(cpu="9")), job)).outcome is GroupOutcome.UNSCHEDULABLE


@pytest.mark.parametrize(
    ("count", "last"),
    [pytest.param(16, "class 15", id="all fit"), pytest.param(17, "2 more constraints of its members", id="too many")],
)
def test_caveats_that_are_left_out_are_counted(count, last):
    caveats = Draft(None, None, [Admitted(b"", caveats=(f"class {number}",)) for number in range(count)]).caveats()
    assert caveats == [*(f"class {number}" for number in range(15)), last]
