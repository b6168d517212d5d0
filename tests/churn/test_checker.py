"""The checker of the churn test, on made-up histories: each invariant fires, and what is allowed passes."""

import pytest

from testkit.cluster.realistic.plan import manifest
from testkit.cluster.realistic.storage import csi, pinned
from testkit.oracle.pods.world import HOST
from testkit.soaks.churn.checker.checking import ROUTED_MILESTONES, Checker, invariants
from testkit.soaks.churn.checker.gangs import START_SECONDS, PartlyBoundGangs
from testkit.soaks.churn.checker.liveness import NO_PROVISIONER, SELECTED_NODE, waiting_in_vain
from testkit.soaks.churn.checker.outcomes import Outcomes
from testkit.soaks.churn.checker.placeholders import SPARE
from testkit.soaks.churn.checker.preemption import LEASE_NAME
from testkit.soaks.churn.checker.state import GUARD_TAINT, Change, State, key_of

TAINT = {"key": "dedicated", "effect": "NoSchedule"}
PORT = {"ports": [{"hostPort": 80}]}
APART = {"labelSelector": {}, "topologyKey": "rack"}
ANTI_AFFINITY = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [APART]}}
VICTIM = {"conditions": [{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]}


def thing(kind, name, namespace="ns", metadata=None, **fields):
    return manifest(kind, name, namespace, {"uid": name} | (metadata or {}), **fields)


def node_in_rack(name, **spec):
    """A Node of 2 cpu. The first letter of its name is its rack."""
    labels = {"labels": {HOST: name, "rack": name[0]}}
    return thing("Node", name, "", labels, spec=spec, status={"allocatable": {"cpu": "2", "pods": "9"}})


def pending_pod(name, cpu="1", container=None, **spec):
    main = {"name": "main", "resources": {"requests": {"cpu": cpu}}} | (container or {})
    return thing("Pod", name, spec={"containers": [main], **spec}, status={"phase": "Pending"})


def on(node_name, waiting):
    return waiting | {"spec": waiting["spec"] | {"nodeName": node_name}}


def bound(node_name, waiting):
    """The creation of a Pod and its bind."""
    return [waiting, on(node_name, waiting)]


def with_status(raw, **status):
    return raw | {"status": raw["status"] | status}


def terminating(raw):
    return raw | {"metadata": raw["metadata"] | {"deletionTimestamp": "2030-01-01T00:00:00Z"}}


def gone(raw):
    return raw | {"gone": True}


def gang(minimum):
    spec = {"schedulingPolicy": {"gang": {"minCount": minimum}}, "priority": 5}
    return thing("PodGroup", "g", spec=spec | {"schedulingConstraints": {"topology": [{"key": "rack"}]}})


def member(name, cpu="2", **spec):
    return pending_pod(name, cpu, schedulingGroup={"podGroupName": "g"}, **spec)


def volume(name, node_name, claim=""):
    spec = csi("disk", name) | pinned(HOST, node_name) | {"storageClassName": "local"}
    taken = {"claimRef": {"name": claim, "uid": claim}} if claim else {}
    return thing("PersistentVolume", name, "", spec=spec | taken, status={"phase": "Available"})


def volume_claim(name, volume_name="", storage_class="local", selected=""):
    annotations = {"pv.kubernetes.io/bind-completed": "yes"} if volume_name else {}
    annotations |= {SELECTED_NODE: selected} if selected else {}
    spec = {"storageClassName": storage_class, "volumeName": volume_name}
    return thing("PersistentVolumeClaim", name, "ns", {"annotations": annotations}, spec=spec)


def with_volume(name):
    """A Pod whose ephemeral volume has the claim NAME-data."""
    return pending_pod(name, volumes=[{"name": "data", "ephemeral": {}}])


def device_claim(name, pool="", *, reserved=True):
    """The claim of the Pod with the same name."""
    results = [{"driver": "gpu", "pool": pool, "device": "0"}]
    status = {"allocation": {"devices": {"results": results}}, "reservedFor": [{"uid": name}] * reserved}
    spec = {"devices": {"requests": [{"exactly": {"count": 1}}]}}
    return thing("ResourceClaim", name, spec=spec, status=status if pool else {})


def with_parameters(claim, asked, passed_on=None):
    """Give a claim opaque parameters, and its allocation those that are `passed_on`, by default the same."""
    claim["spec"]["devices"]["config"] = [{"opaque": {"parameters": {"label": asked}}}]
    if claim["status"]:
        claim["status"]["allocation"]["devices"]["config"] = [{"opaque": {"parameters": {"label": passed_on or asked}}}]
    return claim


def evicted(victim):
    marked = with_status(victim, **VICTIM)
    return [marked, terminating(marked)]


def with_device(name):
    return pending_pod(name, resourceClaims=[{"name": "gpu", "resourceClaimName": name}])


def preempted(victim, preemptor):
    message = f"Preempted by pod {preemptor} on node a1"
    return thing("Event", "e", reason="Preempted", message=message, involvedObject={"name": victim, "uid": victim})


SITE = [
    *map(node_in_rack, ("a1", "a2", "b1")),
    thing("CSINode", "a1", "", spec={"drivers": [{"name": "disk", "allocatable": {"count": 1}}]}),
    thing("StorageClass", "local", "", provisioner=NO_PROVISIONER),
    thing("StorageClass", "dynamic", "", provisioner="disk"),
    thing(
        "ResourceSlice",
        "a1",
        "",
        spec={"driver": "gpu", "nodeName": "a1", "pool": {"name": "a1"}, "devices": [{"name": "0"}]},
    ),
]
BIG, SMALL = on("a1", pending_pod("big", "2")), pending_pod("small")
M1, M2 = member("m1"), member("m2")
LOW, HIGH = on("a1", pending_pod("low", priority=1)), pending_pod("high", priority=5)
RESERVED = {"type": "PodScheduled", "status": "False", "reason": "Reserved"}
NOMINATED = with_status(HIGH, nominatedNodeName="a1")
ATTACHED = [volume("v", "a1"), volume_claim("p-data", "v"), *bound("a1", with_volume("p"))]
FULL = [on(name, pending_pod(f"filler-{name}", "2")) for name in ("a1", "a2", "b1")]
ODD = b"\xff".decode(errors="surrogateescape")
ROUTED = on("a1", pending_pod("routed", nodeSelector={SPARE: ""}))
PLACEHOLDER = thing("Pod", "spare", "kube-system", spec=ROUTED["spec"] | {"nodeName": ""}, status={})
GUARDED = node_in_rack("a1", taints=[{"key": GUARD_TAINT, "effect": "NoSchedule"}])


def replay(history, deleted_by_berth=()):
    """Check a history, in which each entry is the next version of an object."""
    checker = Checker()
    checker.owed_events.deleted_by_berth.update(deleted_by_berth)
    for revision, raw in enumerate([*SITE, *history]):
        before = checker.state.get(raw["kind"], *key_of(raw))
        checker.check(revision, Change(raw["kind"], before, {} if "gone" in raw else raw))
    return checker


VIOLATIONS = {
    "over-commit": ([BIG, *bound("a1", SMALL)], "capacity", "over-commits cpu on a1"),
    "beside a terminating Pod": ([terminating(BIG), *bound("a1", SMALL)], "capacity", "over-commits cpu"),
    "selector": (bound("a1", pending_pod("p", nodeSelector={"rack": "b"})), "filters", "NodeAffinity"),
    "taint": ([node_in_rack("t", taints=[TAINT]), *bound("t", SMALL)], "filters", "UntoleratedTaint"),
    "port": (
        [on("a1", pending_pod("p", "1", PORT)), *bound("a1", pending_pod("q", "1", PORT))],
        "filters",
        "PortsTaken",
    ),
    "anti-affinity": ([BIG, *bound("a2", pending_pod("p", affinity=ANTI_AFFINITY))], "filters", "PodAntiAffinity"),
    "anti-affinity of a running Pod": (
        [on("a1", pending_pod("p", affinity=ANTI_AFFINITY)), *bound("a2", SMALL)],
        "filters",
        "ExistingPodAntiAffinity",
    ),
    "volume topology": ([*ATTACHED[:2], *bound("a2", with_volume("p"))], "filters", "VolumeNodeAffinity"),
    "attach limit": (
        [*ATTACHED, volume("w", "a1"), volume_claim("q-data", "w"), *bound("a1", with_volume("q"))],
        "filters",
        "TooManyVolumes",
    ),
    "device in two claims": ([device_claim("p", "a1"), device_claim("q", "a1")], "device once", "ns/q got a1/0"),
    "device of a claim with odd bytes": (
        [with_parameters(device_claim("p", "a1"), ODD), device_claim("q", "a1")],
        "device once",
        "ns/q got a1/0",
    ),
    "other parameters": ([with_parameters(device_claim("p", "a1"), ODD, "?")], "parameters", "allocation has"),
    "routed Pod before a placeholder": (
        [ROUTED, on("a2", PLACEHOLDER), NOMINATED, *evicted(ROUTED)],
        "placeholder first",
        "although the placeholder kube-system/spare runs",
    ),
    "volume taken": ([volume("v", "a1", "c"), volume("v", "a1", "d")], "volume once", "from claim c for d"),
    "volume in two claims": ([volume_claim("c", "v"), volume_claim("d", "v")], "volume once", "both bound"),
    "missing volume claim": (bound("a1", with_volume("p")), "claims ready", "before its volume claims"),
    "unbound volume claim": ([volume_claim("p-data"), *bound("a1", with_volume("p"))], "claims ready", "its volume"),
    "no allocation": ([device_claim("p"), *bound("a1", with_device("p"))], "claims ready", "before its devices"),
    "not reserved": (
        [device_claim("p", "a1", reserved=False), *bound("a1", with_device("p"))],
        "claims ready",
        "before its devices",
    ),
    "device of another Node": ([device_claim("p", "a1"), *bound("a2", with_device("p"))], "claims ready", "elsewhere"),
    "two racks": ([gang(2), M1, M2, on("a1", M1), on("b1", M2)], "gang domain", "in b, but its gang runs in a"),
    "too few members": ([gang(2), *bound("a1", M1)], "gang minimum", "1 of 2 members"),
    "rack too small": ([gang(2), M1, M2, on("b1", M1)], "gang minimum", "never had capacity for 2"),
    "rack full before the gang was whole": (
        [gang(2), M1, *bound("a1", pending_pod("p", "2")), M2, on("a2", M1)],
        "gang minimum",
        "never had capacity for 2",
    ),
    "victim of equal priority": (
        [HIGH, pending_pod("p", priority=5), preempted("p", "high")],
        "victim priority",
        "priority 5",
    ),
    "victim above a gang": (
        [gang(2), pending_pod("p", priority=6), preempted("p", "g")],
        "victim priority",
        "priority 6",
    ),
    "no nomination": ([LOW, HIGH, with_status(LOW, **VICTIM)], "victim nomination", "ns/low became a victim"),
    "only a caller's record": (
        [LOW, with_status(NOMINATED, conditions=[RESERVED]), with_status(LOW, **VICTIM)],
        "victim nomination",
        "ns/low became a victim",
    ),
    "nomination of equal priority": (
        [LOW, with_status(pending_pod("p", priority=1), nominatedNodeName="a1"), with_status(LOW, **VICTIM)],
        "victim nomination",
        "ns/low became a victim",
    ),
}


@pytest.mark.parametrize(("history", "want_invariant", "want_words"), VIOLATIONS.values(), ids=VIOLATIONS)
def test_the_last_change_violates_one_invariant(history, want_invariant, want_words):
    checker = replay(history)
    ((revision, invariant, sentence),) = checker.violations
    assert (revision, invariant) == (checker.revision, want_invariant)
    assert want_words in sentence


def test_every_invariant_has_a_violation_above():
    assert {invariant for _, invariant, _ in VIOLATIONS.values()} == set(invariants())


ALLOWED = {
    "place of a deleted Pod": [BIG, gone(BIG), *bound("a1", SMALL)],
    "place of a succeeded Pod": [BIG, with_status(BIG, phase="Succeeded"), *bound("a1", SMALL)],
    "tolerated taint": [
        node_in_rack("t", taints=[TAINT]),
        *bound("t", pending_pod("p", tolerations=[{"operator": "Exists"}])),
    ],
    "Berth's own taint": [GUARDED, *bound("a1", SMALL)],
    "odd byte passed on": [with_parameters(device_claim("p", "a1"), ODD)],
    "odd byte replaced as Go does": [with_parameters(device_claim("p", "a1"), ODD, "\ufffd")],
    "routed Pod after a placeholder": [
        *(ROUTED, on("a2", PLACEHOLDER), NOMINATED),
        *(*evicted(on("a2", PLACEHOLDER)), *evicted(ROUTED)),
    ],
    "ready volume": ATTACHED,
    "ready device": [device_claim("p", "a1"), *bound("a1", with_device("p"))],
    "device after its release": [device_claim("p", "a1"), device_claim("p"), device_claim("q", "a1")],
    "volume after its release": [volume("v", "a1", "c"), volume("v", "a1"), volume("v", "a1", "d")],
    "whole gang": [gang(2), M1, M2, on("a1", M1), on("a2", M2)],
    "member deleted during the bind": [gang(2), M1, M2, gone(M2), on("a1", M1)],
    "group deleted during the bind": [gang(2), M1, M2, gone(gang(2)), on("a1", M1)],
    "place of a member taken during the bind": [gang(2), M1, M2, *bound("a2", pending_pod("p", "2")), on("a1", M1)],
    "gang moves while its old member leaves": [gang(1), *bound("a1", M1), terminating(on("a1", M1)), *bound("b1", M2)],
    "victim of lower priority": [LOW, NOMINATED, with_status(LOW, **VICTIM), preempted("low", "high")],
    "Event without a preemptor": [LOW, preempted("low", "") | {"message": "Preempted with the other members"}],
    "preemptor gone before the writes": [
        *(LOW, NOMINATED, gone(HIGH)),
        *(with_status(LOW, **VICTIM), gone(LOW), preempted("low", "high")),
    ],
}


@pytest.mark.parametrize("history", ALLOWED.values(), ids=ALLOWED)
def test_no_false_alarm(history):
    assert replay(history).violations == []


WAITING = {
    "free Node": ([BIG, pending_pod("p", "2")], "ns/p waits, but fits on a2"),
    "full cluster": ([*FULL, SMALL], ""),
    "terminating Pod": ([terminating(SMALL)], ""),
    "selector": ([pending_pod("p", nodeSelector={"rack": "b"})], "ns/p waits, but fits on b1"),
    "missing claim": ([with_volume("p")], ""),
    "static volume": ([volume("v", "b1"), volume_claim("p-data"), with_volume("p")], "ns/p waits, but fits on b1"),
    "static volume of another claim": ([volume("v", "b1", "c"), volume_claim("p-data"), with_volume("p")], ""),
    "promised volume on a full Node": (
        [BIG, volume("v", "a1", "p-data"), volume("w", "b1"), volume_claim("p-data"), with_volume("p")],
        "",
    ),
    "provisioning beyond an attach limit": (
        [*ATTACHED, volume_claim("q-data", "", "dynamic"), with_volume("q")],
        "ns/q waits, but fits on a2",
    ),
    "selected Node is full": ([BIG, volume_claim("p-data", "", "dynamic", "a1"), with_volume("p")], ""),
    "free device": ([device_claim("p"), with_device("p")], "ns/p waits, but fits on a1"),
    "device in use": ([device_claim("q", "a1"), device_claim("p"), with_device("p")], ""),
    "own device on a full Node": ([BIG, device_claim("p", "a1"), with_device("p")], ""),
    "gang": ([gang(2), M1, M2], "members of gang ns/g wait, but fit in a"),
    "gang without a rack": ([BIG, gang(2), M1, M2], ""),
    "gang lacks a member": ([gang(2), M1], ""),
    "gang lacks a device": (
        [gang(2), *map(device_claim, "pq"), *(member(name, "1", **with_device(name)["spec"]) for name in "pq")],
        "",
    ),
    "rest of a gang": ([gang(2), on("a1", M1), M2], "members of gang ns/g wait, but fit in a"),
    "rest of a gang whose rack is full": ([gang(2), on("b1", M1), M2], ""),
}


@pytest.mark.parametrize(("history", "want"), WAITING.values(), ids=WAITING)
def test_what_plainly_fits_is_reported(history, want):
    assert "\n".join(waiting_in_vain(replay(history).state)) == want


def lease(holder, name=LEASE_NAME):
    return thing("Lease", name, spec={"holderIdentity": holder})


MARKED = with_status(LOW, **VICTIM)
EVICTED = [lease("one"), lease("one", "other"), LOW, NOMINATED, MARKED, terminating(MARKED)]
OWED = {
    "no Event": ([*EVICTED, gone(MARKED)], ["ns/low"]),
    "Event": ([*EVICTED, preempted("low", "high"), gone(MARKED)], []),
    "not deleted yet": (EVICTED[:-1], []),
    "called off, and deleted later": ([*EVICTED[:-1], LOW, terminating(LOW)], []),
    "failover": ([*EVICTED, lease("two")], []),
    "the same leader": ([*EVICTED, lease("one"), lease("two", "other")], ["ns/low"]),
}


@pytest.mark.parametrize(("history", "want"), OWED.values(), ids=OWED)
def test_a_victim_is_owed_its_event(history, want):
    assert list(replay(history, ["low"]).owed_events.victims.values()) == want
    assert not replay(history).owed_events.victims, "somebody else deleted it"


def test_milestones_count_only_what_happened():
    victim = with_status(LOW, **VICTIM)
    history = [LOW, NOMINATED, victim, terminating(victim), gone(victim), *ALLOWED["whole gang"]]
    assert +replay(history).counts == {"Pods bound": 2, "gangs that reached their minimum": 1, "victims evicted": 1}


EVICTS_PLACEHOLDER, EVICTS_BESIDE_PENDING, BINDS_ODD, ALLOCATES_BESIDE_ODD = ROUTED_MILESTONES
ROUTED_HISTORIES = {
    "placeholder evicted": ([on("a2", PLACEHOLDER), *evicted(on("a2", PLACEHOLDER))], {EVICTS_PLACEHOLDER}),
    "placeholder deleted": ([on("a2", PLACEHOLDER), terminating(on("a2", PLACEHOLDER))], set()),
    "Pending placeholder": ([ROUTED, PLACEHOLDER, *evicted(ROUTED)], {EVICTS_BESIDE_PENDING}),
    "no placeholder": ([ROUTED, *evicted(ROUTED)], set()),
    "Node that the placeholder cannot use": ([LOW, PLACEHOLDER, *evicted(LOW)], set()),
    "odd byte": ([with_parameters(device_claim("p", "a1"), ODD), *bound("a1", with_device("p"))], {BINDS_ODD}),
    "half a pair": ([with_parameters(device_claim("p", "a1"), "\ud800"), *bound("a1", with_device("p"))], {BINDS_ODD}),
    "valid Unicode": ([with_parameters(device_claim("p", "a1"), "é😀"), *bound("a1", with_device("p"))], set()),
    "odd neighbour": ([with_parameters(device_claim("p", "a1"), ODD), device_claim("q", "a2")], {ALLOCATES_BESIDE_ODD}),
    "odd neighbour without a device": ([with_parameters(device_claim("p"), ODD), device_claim("q", "a2")], set()),
}


@pytest.mark.parametrize(("history", "want"), ROUTED_HISTORIES.values(), ids=ROUTED_HISTORIES)
def test_the_milestones_of_a_run_with_routing(history, want):
    assert (+replay(history).counts).keys() & ROUTED_MILESTONES == want


@pytest.mark.parametrize(
    ("history", "want"), [([GUARDED], {"a1"}), ([GUARDED, node_in_rack("a1")], set())], ids=["on", "off"]
)
def test_the_nodes_with_the_taint_of_a_preemption_are_known(history, want):
    assert replay(history).state.guarded_nodes == want


@pytest.mark.parametrize(
    ("in_time", "later", "want_late"),
    [
        pytest.param([on("a2", M2)], [], [], id="complete"),
        pytest.param([], [on("a2", M2)], ["ns/g"], id="completed late"),
        pytest.param([], [], ["ns/g"], id="never completed"),
        pytest.param([terminating(gang(2))], [], [], id="deleted at once"),
    ],
)
def test_a_gang_must_complete_its_start(in_time, later, want_late):
    state, now = State(), [0.0]
    gangs = PartlyBoundGangs(lambda: now[0])
    for history in ([gang(2), M2, *bound("a1", M1), *in_time], later):
        for raw in history:
            change = Change(raw["kind"], state.get(raw["kind"], *key_of(raw)), raw)
            gangs.follow(state, change)
            state.apply(change)
        now[0] += START_SECONDS + 1
    assert gangs.late() == want_late


@pytest.mark.parametrize(
    ("cpu", "priority", "want"),
    [
        pytest.param("2", 5, 1, id="equal"),
        pytest.param("2", 0, 1, id="lower"),
        pytest.param("2", 9, 0, id="higher"),
        pytest.param("1", 0, 0, id="both fit"),
    ],
)
def test_who_displaces_a_preemptor(cpu, priority, want):
    victim = on("a1", pending_pod("victim", "2", priority=0, schedulerName="berth"))
    preemptor = pending_pod("preemptor", priority=5, schedulerName="berth")
    marked = with_status(victim, **VICTIM)
    history = [
        node_in_rack("a1"),
        victim,
        preemptor,
        with_status(preemptor, nominatedNodeName="a1"),
        marked,
        terminating(marked),
    ]
    history += [*bound("a1", pending_pod("other", cpu, priority=priority, schedulerName="berth")), preemptor]
    state, outcomes = State(), Outcomes()
    for revision, raw in enumerate(history):
        change = Change(raw["kind"], state.get(raw["kind"], *key_of(raw)), raw)
        outcomes.follow(revision, state, change)
        state.apply(change)
    assert len(outcomes.displaced()) == want


@pytest.mark.parametrize(("priority", "want"), [(9, []), (0, ["victim priority"])], ids=["higher", "equal"])
def test_an_event_names_a_labelled_gang_by_the_uid_of_its_run(priority, want):
    member = pending_pod("member", priority=priority)
    member["metadata"]["labels"] = {"berth.dev/pod-group-name": "g"}
    member["metadata"]["annotations"] = {"berth.dev/min-count": "1", "berth.dev/topology-key": "rack"}
    event = preempted("victim", "of-the-run") | {"related": {"kind": "PodGroup", "namespace": "ns", "name": "g"}}
    violations = replay([pending_pod("victim", priority=0), member, event]).violations
    assert [invariant for _, invariant, _ in violations] == want
