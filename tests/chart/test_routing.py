"""The chart refuses routing that would strand Pods, and names the remedy."""

import pytest

from testkit.chart.rendering import RefusedError
from testkit.cluster.routing import ALL_PODS


@pytest.mark.parametrize(
    ("flag", "want"),
    [
        pytest.param("--kube-version=1.35.4-eks-1", "needs Kubernetes 1.36.*second-scheduler.yaml", id="too old"),
        pytest.param("--set=kinds.pod.mode=auto", "kinds.pod.mode to schedule", id="only reads"),
        pytest.param("--set=role=reader", "set role to scheduler", id="reader"),
        pytest.param("--set=kinds.pod.runtimePods=false", "runtimePods to true", id="skips Pods"),
        pytest.param("--set=kinds.pod.schedulerNames={default-scheduler}", "another name", id="the default name"),
        pytest.param("--set=config.kinds.pod.schedulerNames={b}", "value kinds.pod.schedulerNames", id="overridden"),
        pytest.param("--set=routing.namespaces={team-*}", "routing.namespaces", id="a pattern"),
    ],
)
def test_refusals(chart, flag, want):
    with pytest.raises(RefusedError, match=want):
        chart.render(ALL_PODS, flags=[flag])


def test_the_first_name_is_written_on_the_oldest_cluster(chart):
    rendered = chart.render(ALL_PODS, flags=["--kube-version=1.36.0-gke.1", "--set=kinds.pod.schedulerNames={a,b}"])
    assert 'schedulerName: "a"' in str(rendered["MutatingAdmissionPolicy"]["spec"]["mutations"])


@pytest.mark.parametrize(
    ("flags", "want"),
    [
        pytest.param([], ["leader-election", "workload-high"], id="by default"),
        pytest.param(["leaderElection.flowSchema=false"], [], id="an installer who may create none"),
        pytest.param(["rbac.flowSchema=false"], ["leader-election"], id="off"),
        pytest.param(["leaderElection.flowSchema=false", "rbac.flowSchema=true"], ["workload-high"], id="alone"),
        pytest.param(["rbac.create=false", "rbac.flowSchema=true"], [], id="no cluster-wide objects"),
        pytest.param(["routing.enabled=false", "kinds.pod.mode=read"], ["leader-election"], id="binds no Pods"),
    ],
)
def test_binds_have_the_priority_level_of_kube_scheduler(chart, flags, want):
    schemas = chart.render(ALL_PODS, flags=[f"--set={flag}" for flag in flags]).all("FlowSchema")
    assert sorted(schema["spec"]["priorityLevelConfiguration"]["name"] for schema in schemas) == want


def test_the_last_job_has_a_quota_and_nothing_outlives_the_release(chart):
    """Helm deletes the release's quota before it runs the Job that removes taints, which GKE would then refuse."""
    rendered = chart.render(ALL_PODS)
    quotas = rendered.all("ResourceQuota")
    annotations = [quota["metadata"].get("annotations") for quota in quotas]
    hook = {"helm.sh/hook": "post-delete", "helm.sh/hook-delete-policy": "before-hook-creation,hook-succeeded"}
    assert annotations == [None, hook]
    assert quotas[0]["spec"] == quotas[1]["spec"]
