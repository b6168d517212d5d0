"""References between the objects of one input."""

from typing import Any

import pytest

from testkit.objects.manifests import pod_manifest
from testkit.workload.linting import findings, manifest
from testkit.workload.objects import composite_template, leaf, pod_group, tree, workload


def member_of(group: str) -> dict[str, Any]:
    return pod_manifest("p", schedulingGroup={"podGroupName": group})


def job(group: str | None, **spec: Any) -> dict[str, Any]:
    """A Job whose Pods belong to a group."""
    inner = {"schedulingGroup": {"podGroupName": group}} if group else {}
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "j"},
        "spec": {"template": {"spec": inner}, **spec},
    }


def ref(workload_name: object, template: object, **spec: Any) -> dict[str, Any]:
    """A PodGroup made from a template."""
    return pod_group(workloadRef={"workloadName": workload_name, "templateName": template}, **spec)


@pytest.mark.parametrize(
    ("bodies", "want"),
    [
        pytest.param([workload(), ref("training", "workers")], [], id="agrees"),
        pytest.param([ref("other", "workers")], ["warning spec.workloadRef.workloadName"], id="no-workload"),
        pytest.param([{**workload(), "apiVersion": "kueue.x-k8s.io/v1beta1"}, ref("training", "workers")],
                     ["warning spec.workloadRef.workloadName"], id="workload-of-another-project"),
        pytest.param([workload(), workload()], ["warning metadata.name"], id="twice"),
        pytest.param([workload(), workload(namespace="ml")], [], id="in-two-namespaces"),
        pytest.param([pod_group({"name": "", "generateName": "a-"})] * 2, [], id="two-generated-names"),
        pytest.param([workload(), ref("training", "drivers")], ["error spec.workloadRef.templateName"],
                     id="no-template"),
        pytest.param([tree(composite_template("root", leaf("workers"))), ref("training", "workers")], [],
                     id="template-in-a-tree"),
        pytest.param([tree(composite_template("root", leaf("workers"))), ref("training", "root")],
                     ["error spec.workloadRef.templateName"], id="template-of-the-other-kind"),
        pytest.param([workload(leaf() | {"name": ["workers"]}), ref("training", "workers")],
                     ["error spec.podGroupTemplates[0].name", "error spec.workloadRef.templateName"],
                     id="template-named-by-a-list"),
        pytest.param([workload(leaf() | {"name": {"a": "b"}}), ref("training", "workers")],
                     ["error spec.podGroupTemplates[0].name", "error spec.workloadRef.templateName"],
                     id="template-named-by-a-mapping"),
        pytest.param([workload(), ref("training", ["workers"])], ["error spec.workloadRef.templateName"],
                     id="list-names-the-template"),
        pytest.param([workload(), ref({"a": "b"}, "workers")], ["error spec.workloadRef.workloadName"],
                     id="mapping-names-the-workload"),
        pytest.param([pod_group(parentCompositePodGroupName=["root"])], ["error spec.parentCompositePodGroupName"],
                     id="list-names-the-parent"),
        pytest.param([workload(), ref("training", "workers", schedulingPolicy={"basic": {}})],
                     ["warning spec.schedulingPolicy"], id="other-policy"),
        pytest.param([workload(), ref("training", "workers", schedulingPolicy={"gang": {"minCount": 9}})], [],
                     id="other-count"),
        pytest.param([workload(leaf(disruptionMode={"all": {}})), ref("training", "workers")],
                     ["warning spec.disruptionMode"], id="other-mode"),
        pytest.param([workload(), ref("training", "workers", disruptionMode={"single": {}})], [], id="filled-in"),
        pytest.param([{**workload(), "metadata": {"name": "training", "namespace": "ml"}}, ref("training", "workers")],
                     ["warning spec.workloadRef.workloadName"], id="other-namespace"),
        pytest.param([tree(composite_template("root", leaf("workers"))),
                      ref("training", "workers", parentCompositePodGroupName="root")],
                     ["warning spec.parentCompositePodGroupName"], id="no-parent"),
        pytest.param([pod_group(), member_of("workers-0")], [], id="pod"),
        pytest.param([member_of("workers-0")], ["warning spec.schedulingGroup.podGroupName"], id="no-group"),
        pytest.param([pod_group(), job("workers-0", parallelism=4)], [], id="job"),
        pytest.param([pod_group(), job("workers-0", parallelism=3)], ["error spec.schedulingPolicy.gang.minCount"],
                     id="job-too-small"),
        pytest.param([pod_group(), job("workers-0", parallelism=9, completions=2)],
                     ["error spec.schedulingPolicy.gang.minCount"], id="job-that-completes-too-few"),
        pytest.param([pod_group(), job("workers-0", parallelism=3), member_of("workers-0")], [], id="together"),
        pytest.param([job(None, parallelism=2, scheduling={"schedulingPolicy": {"gang": {"minCount": 3}}})],
                     ["error spec.scheduling.schedulingPolicy.gang.minCount"], id="gang-of-a-job"),
        pytest.param([pod_group(), {"kind": "PodGroup", "spec": 7}, {**job(None), "spec": []}],
                     ["error spec"], id="nonsense-beside"),
    ],
)  # fmt: skip
def test_references(bodies: list[dict[str, Any]], want: list[str]) -> None:
    """A referenced object must agree with the reference. One that is missing from the input is a warning."""
    found, _ = findings(manifest(*bodies))
    assert [f"{each.severity} {each.field}" for each in found] == want
