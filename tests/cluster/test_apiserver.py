"""Tests the test API server itself: its version, and its validation of Runs."""

import urllib.error
from typing import Any

import pytest

from berth.workload import RELEASES
from testkit.cluster.binaries import ASSETS, marks_of, version
from testkit.cluster.processes import Cluster

pytestmark = pytest.mark.cluster

RUNS = "/apis/kruntimes.io/v1alpha1/namespaces/default/runs"


def run(**spec: Any) -> dict[str, Any]:
    metadata = {"generateName": "validated-"}
    return {
        "apiVersion": "kruntimes.io/v1alpha1",
        "kind": "Run",
        "metadata": metadata,
        "spec": {"mode": {"task": {}}, **spec},
    }


def terms(count: int) -> dict[str, Any]:
    """Return a required anti-affinity with `count` terms."""
    term = {"topologyKey": "kruntimes.io/runtime-pod", "labelSelector": {"matchLabels": {"app": "a"}}}
    return {"runAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term] * count}}


@pytest.mark.parametrize("release", [pytest.param(name, marks=marks_of(name)) for name in ASSETS])
def test_a_bare_cluster_has_the_pinned_version_and_no_crds(bare_cluster_of, release):
    cluster = bare_cluster_of(release)
    assert cluster.call("GET", "/version")["gitVersion"] == version(release)
    assert cluster.call("GET", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions")["items"] == []


def test_there_is_a_server_of_every_release_that_has_rules() -> None:
    """The validation rules of each release must be verified against a real API server."""
    assert RELEASES.keys() <= ASSETS.keys()


@pytest.mark.parametrize(
    ("spec", "want_code"),
    [
        pytest.param({"runtime": "python"}, 201, id="least"),
        pytest.param({"runtime": "python", "resources": {"requests": {"gpu": 1, "mem": "2Gi"}}}, 201, id="requests"),
        pytest.param({}, 422, id="no runtime"),
        pytest.param({"runtime": ""}, 422, id="empty runtime"),
        pytest.param({"runtime": "p" * 64}, 422, id="runtime no label value"),
        pytest.param({"runtime": "python", "affinity": terms(32)}, 201, id="32 terms"),
        pytest.param({"runtime": "python", "affinity": terms(33)}, 422, id="33 terms"),
        pytest.param({"runtime": "python", "termination": "yes"}, 422, id="wrong type"),
    ],
)
def test_runs_are_validated(shared_cluster: Cluster, spec: dict[str, Any], want_code: int) -> None:
    """The test CRD rejects the same Runs as the CRD of kruntimes."""
    try:
        shared_cluster.call("POST", RUNS, run(**spec))
        code = 201
    except urllib.error.HTTPError as error:
        code = error.code
    assert code == want_code
