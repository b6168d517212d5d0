"""Every one-letter typo in a kind, group or version is an error, so nothing passes that a server would not find."""

from typing import Any

import pytest

from berth.lint.identity import Identity, Mistake, identify
from berth.lint.target import Target
from berth.manifests.spelling import distance, nearest
from berth.workload import RELEASES
from testkit.workload.linting import findings, manifest
from testkit.workload.typos import POD_GROUP, WORKLOAD, typos

POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {"schedulingGroup": {"podGroupName": "g"}}}


@pytest.mark.one_in(5)
@pytest.mark.parametrize("field", ["kind", "apiVersion"])
@pytest.mark.parametrize("body", [WORKLOAD, POD_GROUP, POD], ids=["workload", "pod-group", "pod"])
def test_no_typo_is_green(body: dict[str, Any], field: str) -> None:
    """No typo is accepted or skipped."""
    target = Target()
    words = list(typos(body[field]))
    green = [word for word in words if isinstance(identify({**body, field: word}, target), Identity)]
    assert (len(words) > 100, green) == (True, [])


@pytest.mark.costly
def test_typos_through_the_whole_run() -> None:
    """The summary counts every typo as refused."""
    bodies = [{**WORKLOAD, "kind": word} for word in typos("Workload")]
    _, summary = findings(manifest(*bodies))
    assert (summary.refused, summary.ok, summary.skipped.total()) == (len(bodies), 0, 0)


@pytest.mark.parametrize(
    ("api_version", "kind", "want_field", "want"),
    [
        pytest.param("scheduling.k8s.io/v1beta1", "Podgroup", "kind", "write `kind: PodGroup`", id="case"),
        pytest.param("scheduling.k8s.oi/v1beta1", "PodGroup", "apiVersion",
                     "write `apiVersion: scheduling.k8s.io/v1beta1`", id="group"),
        pytest.param("scheduling/v1beta1", "PodGroup", "apiVersion", "write `apiVersion: scheduling.k8s.io/v1beta1`",
                     id="short-group"),
        pytest.param("v1beta1", "PodGroup", "apiVersion", "write `apiVersion: scheduling.k8s.io/v1beta1`",
                     id="no-group"),
        pytest.param("v1", "PodGroup", "apiVersion", "write `apiVersion: scheduling.k8s.io/v1beta1`", id="core"),
        pytest.param("batch/v1", "PodGroup", "apiVersion", "write `apiVersion: scheduling.k8s.io/v1beta1`",
                     id="built-in-group"),
        pytest.param("apps/v1", "Pod", "apiVersion", "write `apiVersion: v1`", id="pod-in-a-group"),
        pytest.param(None, "PodGroup", "apiVersion", "is missing; write `apiVersion: scheduling.k8s.io/v1beta1`",
                     id="no-api-version"),
        pytest.param("scheduling.k8s.io/v1beta1", None, "kind", "is missing; write `kind: Workload` or", id="no-kind"),
        pytest.param("scheduling.k8s.io/v1beta1", 7, "kind", "must be a string, not a number", id="kind-number"),
        pytest.param(["v1"], "Pod", "apiVersion", "must be a string, not a list", id="version-list"),
        pytest.param("scheduling.k8s.io/v1alpha2", "Workload", "apiVersion",
                     'does not serve Workload in "v1alpha2" (last served by 1.36); write '
                     "`apiVersion: scheduling.k8s.io/v1beta1`", id="gone"),
        pytest.param("scheduling.k8s.io/v1beta1", "PriorityClass", "apiVersion",
                     "write `apiVersion: scheduling.k8s.io/v1`", id="priority-class"),
        pytest.param("scheduling.k8s.io/v1", "Workload", "apiVersion", "write `apiVersion: scheduling.k8s.io/v1beta1`",
                     id="too-new"),
        pytest.param("v1", "Pods", "kind", "write `kind: Pod`", id="plural"),
        pytest.param("scheduling.k8s.io/v1beta1", "Gang", "kind", "there are Workload, PodGroup", id="far"),
    ],
)  # fmt: skip
def test_the_message_says_what_to_write(api_version: Any, kind: Any, want_field: str, want: str) -> None:
    body = {name: value for name, value in (("apiVersion", api_version), ("kind", kind)) if value is not None}
    found = identify(body, Target())
    assert isinstance(found, Mistake)
    assert (found.field, want in found.message) == (want_field, True), found.message


def test_the_version_to_write_is_that_of_the_release() -> None:
    """v1.37 has CompositePodGroup in v1alpha3 only."""
    body = {"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "CompositePodGroup"}
    assert identify(body, Target()) == Identity("CompositePodGroup", "scheduling.k8s.io/v1beta1")
    found = identify(body, Target(release=RELEASES["1.37"]))
    assert isinstance(found, Mistake)
    assert found.message == (
        'Kubernetes 1.37 does not serve CompositePodGroup in "v1beta1"; write `apiVersion: scheduling.k8s.io/v1alpha3`'
    )


def test_a_misspelt_field_name() -> None:
    """`Kind` is not `kind`."""
    found = identify({"apiVersion": "v1", "Kind": "Pod"}, Target())
    assert found == Mistake("kind", 'is missing; write `kind` for "Kind"')


@pytest.mark.parametrize(
    ("api_version", "kind", "want"),
    [
        pytest.param("scheduling.volcano.sh/v1beta1", "PodGroup", "PodGroup.scheduling.volcano.sh", id="volcano"),
        pytest.param("scheduling.x-k8s.io/v1alpha1", "PodGroup", "PodGroup.scheduling.x-k8s.io", id="plugins"),
        pytest.param("kueue.x-k8s.io/v1beta1", "Workload", "Workload.kueue.x-k8s.io", id="kueue"),
        pytest.param("jobset.x-k8s.io/v1alpha2", "JobSet", "JobSet", id="jobset"),
        pytest.param("apps/v1", "Deployment", "Deployment", id="deployment"),
        pytest.param("policy/v1", "PodDisruptionBudget", "PodDisruptionBudget", id="pdb"),
        pytest.param("v1", "ConfigMap", "ConfigMap", id="core"),
        pytest.param("resource.k8s.io/v1", "ResourceClaim", "ResourceClaim", id="claims"),
    ],
)
def test_what_is_somebody_elses_is_skipped(api_version: str, kind: str, want: str) -> None:
    """The name includes the API group if the kind has the same name as one of ours."""
    assert identify({"apiVersion": api_version, "kind": kind}, Target()) == Identity(want, api_version, known=False)


@pytest.mark.parametrize(
    ("word", "other", "want"),
    [
        ("a", "a", 0),
        ("PodGroup", "podgroup", 1),
        ("PodGruop", "PodGroup", 1),
        ("PodGrp", "PodGroup", 2),
        ("Job", "PodGroup", 3),
        ("", "abc", 3),
    ],
)
def test_distance(word: str, other: str, want: int) -> None:
    """The edit distance counts insertions, deletions, substitutions and transpositions."""
    assert distance(word, other) == want


def test_nearest() -> None:
    """A short word needs a closer match."""
    assert (nearest("PodGrp", ["Pod", "PodGroup"]), nearest("Pox", ["Pod"]), nearest("Job", ["Pod"])) == (
        "PodGroup",
        "Pod",
        None,
    )
