"""A Pod's resource requests, computed as in kube-scheduler 1.38."""

from typing import Any

import msgspec
import pytest

from berth_server.kinds.pod.model.objects import PodSpec, PodStatus
from berth_server.kinds.pod.model.pod_requests import asked_by
from berth_server.objects.faults import Faults

MIB = 2**20


def container(**requests: str) -> dict[str, Any]:
    return {"name": "main", "resources": {"requests": requests}}


def sidecar(**requests: str) -> dict[str, Any]:
    """Build an init container that keeps running."""
    return container(**requests) | {"restartPolicy": "Always"}


def asked(spec: dict[str, Any], status: dict[str, Any] | None = None) -> dict[str, int]:
    """Return the requests of a valid manifest."""
    faults = Faults()
    found = asked_by(
        msgspec.convert(spec, PodSpec), None if status is None else msgspec.convert(status, PodStatus), faults
    )
    assert faults.first() is None
    return dict(found.requests)


@pytest.mark.parametrize(
    ("spec", "want_asked"),
    [
        pytest.param({}, {"pods": 1}, id="nothing"),
        pytest.param(
            {"containers": [container(cpu="250m"), container(cpu="1", memory="1Mi")]},
            {"cpu": 1250, "memory": MIB, "pods": 1},
            id="containers are added",
        ),
        pytest.param({"containers": [container(cpu="100u")]}, {"cpu": 1, "pods": 1}, id="cpu is rounded up to milli"),
        pytest.param({"containers": [container(memory="1500m")]}, {"memory": 2, "pods": 1}, id="memory is rounded up"),
        pytest.param(
            {"containers": [container(cpu="1")], "initContainers": [container(cpu="3"), container(cpu="2")]},
            {"cpu": 3000, "pods": 1},
            id="the largest init container",
        ),
        pytest.param(
            {
                "containers": [container(cpu="1")],
                "initContainers": [sidecar(cpu="1"), container(cpu="3")],
            },
            {"cpu": 4000, "pods": 1},
            id="an init container beside the sidecar before it",
        ),
        pytest.param(
            {
                "containers": [container(cpu="3")],
                "initContainers": [container(cpu="3"), sidecar(cpu="1")],
            },
            {"cpu": 4000, "pods": 1},
            id="a sidecar beside the containers",
        ),
        pytest.param(
            {"containers": [container(cpu="1")], "overhead": {"cpu": "250m"}}, {"cpu": 1250, "pods": 1}, id="overhead"
        ),
        pytest.param(
            {"containers": [container(cpu="1", memory="4Mi")], "resources": {"requests": {"cpu": "2"}}},
            {"cpu": 2000, "memory": 4 * MIB, "pods": 1},
            id="the Pod's own resources replace a sum",
        ),
        pytest.param(
            {"containers": [container(**{"example.com/gpu": "2", "hugepages-2Mi": "4Mi", "odd": "1"})]},
            {"example.com/gpu": 2, "hugepages-2Mi": 4 * MIB, "pods": 1},
            id="extended resources and huge pages count, odd names do not",
        ),
        pytest.param(
            {"containers": [{"name": "main", "resources": {"limits": {"cpu": "1"}}}]},
            {"cpu": 1000, "pods": 1},
            id="a limit without a request",
        ),
        pytest.param(
            {"containers": [container(cpu="1")], "resources": {"limits": {"cpu": "4", "memory": "4Mi"}}},
            {"cpu": 1000, "memory": 4 * MIB, "pods": 1},
            id="the Pod's own limit, only where no container has a request",
        ),
    ],
)
def test_requests_are_summed_up(spec: dict[str, Any], want_asked: dict[str, int]) -> None:
    assert asked(spec) == want_asked


@pytest.mark.parametrize(
    ("status", "want_cpu"),
    [
        pytest.param({}, 1000, id="no status"),
        pytest.param({"allocatedResources": {"cpu": "2"}}, 2000, id="more is allocated: scaling down"),
        pytest.param({"allocatedResources": {"cpu": "500m"}}, 1000, id="less is allocated: scaling up"),
        pytest.param(
            {"allocatedResources": {"cpu": "1"}, "resources": {"requests": {"cpu": "3"}}}, 3000, id="more is in force"
        ),
    ],
)
@pytest.mark.parametrize("is_infeasible", [False, True])
def test_a_resize_counts_with_the_larger_side(status: dict[str, Any], want_cpu: int, *, is_infeasible: bool) -> None:
    """During a resize the larger of spec and status counts. If the resize is infeasible, only the status counts."""
    whole: dict[str, Any] = {"containerStatuses": [{"name": "main"} | status]}
    if is_infeasible:
        whole["conditions"] = [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]
        want_cpu = {2000: 2000, 3000: 3000}.get(want_cpu, 500 if status else 0)
    found = asked({"containers": [container(cpu="1")]}, whole)

    assert found.get("cpu", 0) == want_cpu


@pytest.mark.parametrize(
    ("status", "want_cpu"),
    [
        pytest.param(
            {"allocatedResources": {"cpu": "3"}, "resources": {"requests": {"cpu": "2"}}}, 3000, id="allocated"
        ),
        pytest.param(
            {"allocatedResources": {"cpu": "2"}, "resources": {"requests": {"cpu": "3"}}}, 3000, id="in force"
        ),
        pytest.param({"allocatedResources": {"cpu": "1m"}, "resources": {"requests": {}}}, 1000, id="less than wanted"),
        pytest.param({"allocatedResources": {"cpu": "3"}}, 8000, id="not both: the containers' count"),
    ],
)
def test_what_is_reported_of_the_whole_pod_takes_the_containers_place(status: dict[str, Any], want_cpu: int) -> None:
    """As in resource.PodRequests since 1.36: the maximum of the Pod-level status and container requests counts."""
    containers = [{"name": "main", "allocatedResources": {"cpu": "8"}}]

    found = asked({"containers": [container(cpu="1")]}, {"containerStatuses": containers} | status)

    assert found.get("cpu", 0) == want_cpu


@pytest.mark.parametrize(
    ("containers", "want_memory"),
    [
        pytest.param([container(cpu="1")], 200 * MIB, id="no memory request"),
        pytest.param([container(cpu="1"), container(memory="1Gi")], 1224 * MIB, id="one container has none"),
    ],
)
def test_scores_count_pod_level_requests(containers, want_memory) -> None:
    """As in kube-scheduler 1.38, a Pod-level request replaces the containers'. Other resources keep their defaults."""
    spec = msgspec.convert({"containers": containers, "resources": {"requests": {"cpu": "4"}}}, PodSpec)

    found = asked_by(spec, None, Faults())

    assert found.assumed == (4000, want_memory)
    assert found.tally == (("assumed:cpu", 4000), ("assumed:memory", want_memory))
    assert dict(found.requests)["cpu"] == 4000


def test_a_container_that_asks_for_nothing_is_assumed_to_use_a_little() -> None:
    """Scoring assumes 100 millicores and 200 MiB for such a container; filtering assumes nothing."""
    spec = msgspec.convert({"containers": [container(), container(cpu="1")]}, PodSpec)

    found = asked_by(spec, None, Faults())

    assert found.assumed == (1100, 400 * MIB)
    assert found.tally == (("assumed:cpu", 1100), ("assumed:memory", 400 * MIB))
    assert found.requests == (("cpu", 1000), ("pods", 1))


@pytest.mark.parametrize(
    ("value", "want_words"),
    [
        pytest.param("-1", "is negative", id="negative"),
        pytest.param("much", "is not a quantity", id="text"),
        pytest.param(True, "is not a quantity", id="a truth value"),
        pytest.param({"a": 1}, "is not a quantity", id="an object"),
        pytest.param("1e9999999999", "is not a quantity", id="an endless exponent"),
    ],
)
def test_a_malformed_request_is_named(value: object, want_words: str) -> None:
    """The error has a reason, a field path and a description."""
    faults = Faults()
    asked_by(msgspec.convert({"containers": [{"resources": {"requests": {"cpu": value}}}]}, PodSpec), None, faults)

    fault = faults.first()
    assert fault is not None
    assert (fault.reason, fault.path) == ("InvalidResources", "spec.containers[0].resources.requests.cpu")
    assert want_words in fault.message
