"""Common beginner mistakes, and the message and line number reported for each."""

from typing import Any

import pytest

from berth.lint.target import Target
from berth.workload import Gate
from testkit.workload.linting import findings, lines, manifest
from testkit.workload.objects import composite_template, leaf, pod_group, stored_pod_group, tree, workload

GROUP = """\
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata:
  name: a
spec:
"""


@pytest.mark.parametrize(
    ("spec", "want"),
    [
        pytest.param("  schedulingPolicy:\n    gang:\n      minCount: 0\n",
                     "f:8: PodGroup/a: spec.schedulingPolicy.gang.minCount: Required value; must be at least 1",
                     id="no-count"),
        pytest.param("  schedulingPolicy:\n    basic:\n",
                     "f:6: PodGroup/a: spec.schedulingPolicy: Invalid value: must specify exactly one of: `basic`, "
                     "`gang`; write `basic: {}`", id="null-member"),
        pytest.param("  schedulingPolicy: basic\n",
                     "f:6: PodGroup/a: spec.schedulingPolicy: expected an object, not a string; write `{basic: {}}`",
                     id="word-for-a-union"),
        pytest.param("  schedulingPolicy: {basic: {}}\n  disruptionMode: PodGroup\n",
                     "f:7: PodGroup/a: spec.disruptionMode: expected an object, not a string; write `{all: {}}`, "
                     "which replaces v1alpha2's PodGroup", id="old-mode"),
        pytest.param("  schedulingPolicy: {basic: {}}\n  minCount: 1\n",
                     "f:7: PodGroup/a: spec.minCount: unknown field; it belongs in `schedulingPolicy: {gang: "
                     "{minCount: NUMBER}}`", id="count-in-the-wrong-place"),
        pytest.param("  schedulingPolicy:\n    gang: {minCount: 1, mincount: 2}\n",
                     "f:7: PodGroup/a: spec.schedulingPolicy.gang.mincount: unknown field; did you mean `minCount`?",
                     id="case-of-a-field"),
        pytest.param('  schedulingPolicy:\n    gang: {minCount: "4"}\n',
                     "f:7: PodGroup/a: spec.schedulingPolicy.gang.minCount: expected a whole number, not a string",
                     id="text-for-a-number"),
        pytest.param("  schedulingPolicy:\n    gang: {minCount: 4.5}\n",
                     "f:7: PodGroup/a: spec.schedulingPolicy.gang.minCount: expected a whole number, not a number",
                     id="fraction"),
        pytest.param("  schedulingPolicy:\n    gang: {minCount: 99999999999}\n",
                     "f:7: PodGroup/a: spec.schedulingPolicy.gang.minCount: is outside -2147483648 to 2147483647",
                     id="too-large"),
        pytest.param("  schedulingPolicy: {basic: {}}\n  preemptionPolicy: Never\n",
                     "f:1: PodGroup/a: Forbidden: PodGroup is forbidden: preemptionPolicy must match "
                     "PreemptLowerPriority, the policy of the priority class", id="admission"),
    ],
)  # fmt: skip
def test_mistakes_in_a_group(spec: str, want: str) -> None:
    """Each mistake gives one message, with the line number of the field."""
    found = lines(GROUP + spec)
    assert found == [want]


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("  schedulingPolicy:\n    gang: {minCount: 4.0}\n", True, id="4.0"),
        pytest.param("  schedulingPolicy:\n    gang: {minCount: 1e1}\n", True, id="1e1"),
        pytest.param("  schedulingPolicy:\n    gang: {minCount: 0o10}\n", True, id="0o10"),
        pytest.param("  schedulingPolicy:\n    gang: {minCount: y}\n", False, id="y"),
        pytest.param("  schedulingPolicy:\n    gang: {minCount: 1:30}\n", False, id="base-60"),
    ],
)
def test_numbers_as_kubectl_sends_them(text: str, want: bool) -> None:  # noqa: FBT001 - a case of the table
    """`4.0` arrives as `4`."""
    _, summary = findings(GROUP + text)
    assert (summary.ok, summary.refused) == ((1, 0) if want else (0, 1))


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param(manifest(workload(), pod_group()), "2 objects: 2 ok, 0 refused", id="right"),
        pytest.param(manifest(pod_group(), {"kind": "JobSet", "apiVersion": "jobset.x-k8s.io/v1alpha2"}),
                     "2 objects: 1 ok, 0 refused, 1 skipped (JobSet: no rules for it)", id="skipped"),
        pytest.param("", "0 objects: 0 ok, 0 refused", id="empty"),
        pytest.param("a: [\n---\n" + GROUP + "  schedulingPolicy: {basic: {}}\n",
                     "2 objects: 1 ok, 0 refused, 1 unreadable", id="one-is-broken"),
        pytest.param("- a\n", "1 object: 0 ok, 1 refused", id="no-object"),
    ],
)  # fmt: skip
def test_everything_is_counted(text: str, want: str) -> None:
    """No object is skipped silently."""
    assert str(findings(text)[1]) == want


def test_strict_refuses_what_is_skipped() -> None:
    found, summary = findings(manifest({"kind": "JobSet", "apiVersion": "jobset.x-k8s.io/v1alpha2"}), strict=True)
    assert ([each.message for each in found], summary.refused) == (["no rules for JobSet"], 1)


@pytest.mark.parametrize(
    ("body", "want"),
    [
        pytest.param({"kind": "PodGroupList", "items": [{"metadata": {"name": "a"},
                     "spec": {"schedulingPolicy": {"basic": {}}}}]}, [], id="typed-list"),
        pytest.param({"kind": "PodGroupList", "items": [{"kind": "PodGroup"}]},
                     ["f:1: PodGroup/#1[0]: apiVersion: is missing; write `apiVersion: scheduling.k8s.io/v1beta1`"],
                     id="half-typed-item"),
        pytest.param({"kind": "List", "apiVersion": "v1", "items": [{"metadata": {"name": "a"}}]},
                     ["f:1: #1[0]: kind: is missing"], id="item-without-kind"),
        pytest.param({"kind": "List", "apiVersion": "v1", "item": []},
                     ["f:1: List/#1: items: must be a list of objects"], id="list-without-items"),
        pytest.param({"kind": "PodGroupList", "items": {}},
                     ["f:1: PodGroupList/#1: items: must be a list of objects"], id="items-are-no-list"),
        pytest.param({"items": [{"metadata": {"name": "a"}}]}, ["f:1: #1: kind: is missing"], id="list-without-kind"),
        pytest.param({"kind": "List", "apiVersion": "v1", "items": [{"kind": "List", "apiVersion": "v1", "items": [
                     {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}]}]},
                     ["f:1: Pod/a: is in a list within a list, which kubectl refuses"], id="list-in-list"),
    ],
)  # fmt: skip
def test_lists(body: Any, want: list[str]) -> None:
    """List items inherit their kind in the same way as in kubectl."""
    assert lines(manifest(body)) == want


def test_an_object_out_of_a_cluster_is_right() -> None:
    """Fields that the API server populates are ignored."""
    live = stored_pod_group(
        {
            "resourceVersion": "12",
            "uid": "u",
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "finalizers": ["scheduling.k8s.io/podgroup-protection"],
            "managedFields": [{"manager": "kubectl"}],
        }
    )
    assert lines(manifest({**live, "status": {"conditions": []}})) == []


def test_closed_gates_drop_fields_with_a_warning() -> None:
    """The API server would drop them silently."""
    text = manifest(pod_group(schedulingConstraints={"topology": [{"key": "rack"}]}))
    target = Target(gates=frozenset({Gate.GENERIC_WORKLOAD}))
    assert [line.partition("PodGroup/")[2] for line in lines(text, target)] == [
        "workers-0: spec.schedulingConstraints: is silently dropped: its feature gate is disabled"
    ]
    assert lines(manifest(tree(composite_template("a", leaf()))), target)[0].startswith("f:1: Workload/training: spec")


def test_kinds_of_closed_gates_are_not_served() -> None:
    """The API server would return 404."""
    (line,) = lines(manifest(pod_group()), Target(gates=frozenset()))
    assert line == "f:1: PodGroup/workers-0: kind: a server with these feature gates does not serve PodGroup"


def test_names_are_shown_in_one_line() -> None:
    """Newlines and control characters are escaped."""
    (line,) = lines(manifest(pod_group({"name": "a\nb\x1b[31m"})))
    assert line.startswith('f:1: PodGroup/a\\nb\\x1b[31m: metadata.name: Invalid value: "a\\nb\\x1b[31m"')


def test_each_group_is_checked_against_its_own_class() -> None:
    """Each group is validated against its own PriorityClass."""
    classes = [
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": f"c{each}"}, "value": each}
        for each in range(3)
    ]
    groups = [pod_group({"name": f"g{each}"}, priorityClassName=f"c{each}", priority=1) for each in range(3)]
    assert [line.partition(": ")[2] for line in lines(manifest(*classes, *groups))] == [
        "PodGroup/g0: Forbidden: PodGroup is forbidden: priority 1 must match 0, the value of the priority class",
        "PodGroup/g2: Forbidden: PodGroup is forbidden: priority 1 must match 2, the value of the priority class",
    ]
