"""Node filters: their reasons, their messages, and rules that the randomized tests do not reach."""

import pytest

from berth_server.framework.engine import Engine
from berth_server.kinds.pod.model.node import Unavailable, candidate_of, facts_of
from berth_server.objects.candidate import Lack
from berth_server.state.trial import Trial
from testkit.objects.decoded import (
    PROFILE,
    claim,
    cycle_of,
    limit,
    node,
    pod,
    reasons,
    state_of,
    uses,
    volume,
)


@pytest.mark.parametrize(
    ("there", "want_word", "want_text"),
    [
        pytest.param({"unschedulable": True}, "NodeUnschedulable", "node(s) were unschedulable", id="cordoned"),
        pytest.param(
            {"taints": [{"key": "k", "value": "v", "effect": "NoSchedule"}]},
            "UntoleratedTaint",
            "node(s) had untolerated taint {k: v}",
            id="a taint",
        ),
        pytest.param({"room": {"pods": "0"}}, "TooManyPods", "Too many pods", id="no room for a Pod"),
        pytest.param({"room": {"cpu": "500m"}}, "InsufficientCPU", "Insufficient cpu", id="cpu"),
        pytest.param(
            {"room": {"cpu": "1m", "pods": "0"}},
            "TooManyPods",
            "Too many pods, Insufficient cpu",
            id="all that is short",
        ),
        pytest.param({"room": {"cpu": "-1"}}, "InvalidNode", "status.allocatable.cpu", id="a Node that can't be read"),
        pytest.param({"taints": [{"key": ""}]}, "InvalidNode", "spec.taints[0]", id="a taint that can't be read"),
    ],
)
def test_a_reason_is_a_closed_word_and_what_people_search_for(
    there: dict[str, object], want_word: str, want_text: str
) -> None:
    """The reason is a fixed metric label, and the message matches kube-scheduler's."""
    state = state_of(node("n1", **there))  # type: ignore[arg-type]  # a Node's own fields
    item = pod()
    cycle = cycle_of(state, item)
    code = cycle.filter_one(0)

    assert reasons(state, item) == {"n1": want_word}
    assert cycle.detail(0, code).startswith(want_text)


def test_the_nearest_miss_tells_numbers() -> None:
    """The nearest miss is the Node that lacks the smaller share of the request."""
    state = state_of(node("n1", room={"cpu": "1"}), node("n2", room={"cpu": "3"}))
    item = pod(cpu="4")
    cycle = cycle_of(state, item)
    codes = cycle.filter()

    found = cycle.nearest((codes > 0).nonzero()[0], int(codes[0]))

    assert found is not None
    assert (found.row, found.lacks) == (1, (Lack("cpu", 4000, 3000),))
    assert [(lack.resource, lack.needs, lack.free) for lack in found.lacks] == [("cpu", 4000, 3000)]


def test_a_named_node_is_the_only_one() -> None:
    """A Pod with `spec.nodeName` that is not in the state yet fits only that Node."""
    state = state_of(node("n1"), node("n2"))

    assert reasons(state, pod(on="n2")) == {"n1": "OtherNode", "n2": ""}


def test_volumes_decide_where_a_pod_can_be() -> None:
    """Covers volume node affinity, volume zone labels, and missing or unbound claims."""
    there = (
        node("n1", labels={"zone": "a", "topology.kubernetes.io/zone": "a"}),
        node("n2", labels={"zone": "b", "topology.kubernetes.io/zone": "b"}),
        node("n3", labels={"zone": "a"}),
    )
    state = state_of(
        *there,
        claim("data", "v1"),
        volume("v1", zone="a"),
        claim("zoned", "v2"),
        volume("v2", labels={"topology.kubernetes.io/zone": "b__c"}),
        claim("open"),
    )

    assert reasons(state, pod(volumes=uses("data"))) == {"n1": "", "n2": "VolumeNodeAffinity", "n3": ""}
    assert reasons(state, pod(volumes=uses("zoned"))) == {"n1": "VolumeZone", "n2": "", "n3": ""}
    assert set(reasons(state, pod(volumes=uses("gone"))).values()) == {"ClaimNotFound"}
    assert set(reasons(state, pod(volumes=uses("open"))).values()) == {"ClaimUnbound"}


def test_a_node_attaches_only_so_many_volumes() -> None:
    """A volume that is already attached does not count against the limit again."""
    volumes = [volume(f"v{number}", driver="disk") for number in range(3)]
    claims = [claim(f"c{number}", f"v{number}") for number in range(3)]
    state = state_of(
        node("n1"),
        node("n2"),
        *volumes,
        *claims,
        limit("n1", "disk", 2),
        pod("there", on="n1", volumes=uses("c0", "c1")),
    )

    assert reasons(state, pod(volumes=uses("c2"))) == {"n1": "TooManyVolumes", "n2": ""}
    assert reasons(state, pod(volumes=uses("c1"))) == {"n1": "", "n2": ""}


def test_what_a_node_has_is_counted_in_the_units_of_requests() -> None:
    """CPU is counted in millicores. A malformed quantity makes the Node unavailable, and the error has its path."""
    fine, odd = candidate_of(node("n1", room={"cpu": "1500m"})), candidate_of(node("n2", room={"memory": "lots"}))

    assert (fine.capacity, fine.unavailable) == ({"cpu": 1500, "memory": 2**33, "pods": 10}, Unavailable.NO)
    assert odd.unavailable == Unavailable.INVALID_NODE
    fault = facts_of(odd).fault
    assert fault is not None
    assert fault.path == "status.allocatable.memory"


def test_terms_of_others_are_looked_at_again_when_one_is_new_or_gone() -> None:
    """Cached anti-affinity results are refreshed when a Pod with terms is added or removed."""
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}}
    away = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    state, asked = state_of(node("n1"), node("n2")), pod()
    seen = [reasons(state, asked)]
    for name, on in (("first", "n1"), ("second", "n2")):
        state.put_item(pod(name, on=on, affinity=away))
        seen.append(reasons(state, asked))
    for name in ("first", "second"):
        state.remove_item(name)
        seen.append(reasons(state, asked))

    rejected = "ExistingPodAntiAffinity"
    assert seen == [
        {"n1": "", "n2": ""},
        {"n1": rejected, "n2": ""},
        {"n1": rejected, "n2": rejected},
        {"n1": "", "n2": rejected},
        {"n1": "", "n2": ""},
    ]


def test_terms_that_a_trial_adds_count_once() -> None:
    """The anti-affinity and host ports of Pods placed in a trial apply in that trial, along with those of real Pods."""
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}}
    away = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    ports = [{"name": "main", "ports": [{"hostPort": 80}]}]
    state = state_of(node("n1"), node("n2"), pod("there", on="n1", affinity=away))
    trial = Trial(state)
    trial.place(pod("placed", affinity=away), "uid-n2")
    trial.place(pod("port", containers=ports), "uid-n1")

    repelled = Engine(PROFILE).cycle(pod(), trial.view(pod())).filter().tolist()
    taken = Engine(PROFILE).cycle(pod(containers=ports), trial.view(pod(containers=ports)))

    assert [PROFILE.reasons[code - 1][1] for code in repelled] == ["ExistingPodAntiAffinity"] * 2
    assert PROFILE.reasons[taken.filter_one(0) - 1][1] == "PortsTaken"
    assert set(reasons(state, pod()).values()) == {"ExistingPodAntiAffinity", ""}
