"""Translation of PodGroups and CompositePodGroups."""

import json
from typing import Any

import pytest

from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import CompositePodGroup, PodGroup, follows, group_of
from berth_server.objects.clock import SECOND
from berth_server.objects.group import Group
from testkit.builders import NOW, Json
from testkit.groups.group_objects import FOLLOWED, RACK, composite, pod_group

KINDS = Kinds([], FOLLOWED)


def read(thing: Json) -> Group:
    """Decode an object with the server's decoder, and translate it."""
    resource = KINDS.decoder.decode(thing["kind"], json.dumps(thing).encode())
    assert isinstance(resource, PodGroup | CompositePodGroup)
    return group_of(resource)


def test_a_pod_group() -> None:
    """Every relevant field is translated, and the others are ignored."""
    thing = pod_group(
        "g",
        4,
        parent="c",
        key=RACK,
        version=7,
        priority=10,
        preemptionPolicy="Never",
        disruptionMode={"all": {}},
        resourceClaims=[{"name": "gpu"}],
    )
    assert read(thing) == Group(
        uid="PodGroup/ns/g",
        kind="PodGroup",
        namespace="ns",
        name="g",
        version=7,
        minimum=4,
        gang=True,
        key=RACK,
        parent="c",
        workload="w",
        priority=10,
        all_together=True,
        preemption_policy="Never",
        arrival=NOW - 60 * SECOND,
    )


def test_a_pod_group_of_kubernetes_1_36() -> None:
    """In v1alpha2, disruptionMode is a string and the Workload reference has a different shape."""
    thing = pod_group("g", 4, disruptionMode="PodGroup")
    del thing["spec"]["workloadRef"]
    thing["spec"]["podGroupTemplateRef"] = {"workload": {"workloadName": "w", "podGroupTemplateName": "t"}}
    group = read({**thing, "apiVersion": "scheduling.k8s.io/v1alpha2"})
    assert (group.workload, group.all_together, group.minimum) == ("w", True, 4)


@pytest.mark.parametrize(
    ("thing", "want"),
    [
        pytest.param(composite("c", 3), {"minimum": 3, "gang": True}, id="minGroupCount"),
        pytest.param(pod_group("g", None), {"minimum": 1, "gang": False}, id="basic"),
        pytest.param(pod_group("g", disruptionMode={"single": {}}), {"all_together": False}, id="single"),
        pytest.param(pod_group("g", schedulingConstraints={"topology": []}), {"key": "", "fault": ""}, id="no key"),
        pytest.param(pod_group("g", schedulingConstraints=None, workloadRef=None), {"workload": ""}, id="nulls"),
        pytest.param(
            pod_group("g", schedulingPolicy={}),
            {"fault": "spec.schedulingPolicy: must be basic or gang"},
            id="no policy",
        ),
        pytest.param(
            pod_group("g", 0),
            {"fault": "spec.schedulingPolicy.gang.minCount: must be an integer of at least 1"},
            id="minCount 0",
        ),
        pytest.param(
            composite("c", schedulingPolicy={"gang": {"minCount": 2}}),
            {"fault": "spec.schedulingPolicy.gang.minGroupCount: must be an integer of at least 1"},
            id="the other kind's count",
        ),
        pytest.param(
            pod_group("g", schedulingConstraints={"topology": [{"key": "a"}, {"key": "b"}]}),
            {"fault": "spec.schedulingConstraints.topology: must be a list of at most 1 entry"},
            id="two keys",
        ),
        pytest.param(
            pod_group("g", schedulingConstraints={"topology": [{}]}),
            {"fault": "spec.schedulingConstraints.topology[0].key: must be a label key"},
            id="no key in it",
        ),
    ],
)
def test_odd_ones(thing: Json, want: dict[str, Any]) -> None:
    """Omitted fields get defaults, and errors are reported with their path."""
    found = read(thing)
    assert {name: getattr(found, name) for name in want} == want


def test_what_is_followed() -> None:
    """Each kind is watched in the configured version, or not at all."""
    assert [each.api.path() for each in follows(pod_group="v1beta1", composite_pod_group="v1alpha3")] == [
        "/apis/scheduling.k8s.io/v1beta1/podgroups",
        "/apis/scheduling.k8s.io/v1alpha3/compositepodgroups",
    ]
    assert follows(pod_group="", composite_pod_group="") == ()
