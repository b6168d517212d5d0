"""What the chart derives from the set-up for Pods, and which set-up it refuses."""

import pytest

from testkit.chart.rendering import RefusedError
from testkit.chart.server_settings import understood
from testkit.chart.setups import FILES

SCHEDULE = "--set=kinds.pod.mode=schedule"
SHARED = f"{SCHEDULE},acceptSharedNodes=true"
ALL_PODS, DEDICATED, EXTENDER, REPLACEMENT = (
    f"--values={FILES[name]}" for name in ("all-pods", "second-scheduler", "extender", "replace-kube-scheduler")
)
PREEMPT = "--set=preemption.enabled=true"
RIGHTS = {
    "preempts": ("", "pods", "delete"),
    "taints": ("", "nodes", "patch"),
    "allocates": ("resource.k8s.io", "resourceclaims/status", "patch"),
}


@pytest.mark.parametrize(
    ("flags", "want"),
    [
        pytest.param([], "", id="defaults"),
        pytest.param([f"{SCHEDULE},routing.enabled=true"], "preempts taints allocates runtime", id="routing"),
        pytest.param([ALL_PODS], "preempts taints allocates runtime", id="all Pods"),
        pytest.param([ALL_PODS, "--set=routing.namespaces={a}"], "preempts taints runtime", id="some namespaces"),
        pytest.param(
            [ALL_PODS, "--set=routing.enabled=false,config.kinds.pod.routing.enabled=true"],
            "preempts taints allocates runtime",
            id="a policy engine",
        ),
        pytest.param([ALL_PODS, "--set=preemption.enabled=false"], "allocates runtime", id="no preemption"),
        pytest.param(
            [ALL_PODS, "--set=preemption.taintNodes=false,kinds.pod.allocateDevices=false"],
            "preempts runtime",
            id="the operator's values win",
        ),
        pytest.param(
            [ALL_PODS, "--set=config.preemption.taintNodes=false"], "preempts allocates runtime", id="also in config"
        ),
        pytest.param([REPLACEMENT], "preempts allocates runtime", id="replacement"),
        pytest.param([SHARED], "", id="shared Nodes"),
        pytest.param([SHARED, "--set=config.preemption=null,config.kinds=null"], "", id="empty sections"),
        pytest.param([ALL_PODS, "--set=preemption=null,config=null"], "allocates runtime", id="removed sections"),
        pytest.param([SHARED, PREEMPT], "preempts taints", id="preemption on shared Nodes"),
        pytest.param([DEDICATED, PREEMPT], "preempts", id="preemption on dedicated Nodes"),
        pytest.param([EXTENDER, PREEMPT], "preempts", id="preemption as an extender"),
    ],
)
def test_what_a_setup_turns_on(chart, tmp_path, flags, want):
    rendered = chart.render(flags=["--kube-version=1.38.0", *flags])
    _, config = understood(rendered, tmp_path)
    settings = {
        "preempts": config.preemption.enabled,
        "taints": config.preemption.taint_nodes,
        "allocates": config.pods.allocate_devices,
        "runtime": config.pods.runtime_pods,
    }
    assert [name for name, is_on in settings.items() if is_on] == want.split()
    granted = rendered.rights("ClusterRole", "berth")
    assert {name for name, right in RIGHTS.items() if right in granted} == set(want.split()) - {"runtime"}


@pytest.mark.parametrize(
    ("served", "flags", "want"),
    [
        pytest.param([], [SHARED], ("off", "off"), id="not served"),
        pytest.param(["v1alpha2/PodGroup"], [SHARED], ("v1alpha2", "off"), id="1.36"),
        pytest.param(
            ["v1alpha3/PodGroup", "v1beta1/PodGroup", "v1alpha3/CompositePodGroup"],
            [SHARED],
            ("v1beta1", "v1alpha3"),
            id="1.37",
        ),
        pytest.param(["v1beta1/PodGroup"], [f"{SHARED},rbac.create=false"], ("off", "off"), id="the operator's rules"),
        pytest.param(
            ["v1beta1/PodGroup", "v1beta1/CompositePodGroup"],
            [f"{SHARED},groups.podGroup=off"],
            ("off", "off"),
            id="turned off",
        ),
        pytest.param(["v1beta1/PodGroup"], [], ("off", "off"), id="no Pods are placed"),
    ],
)
def test_the_newest_served_groups_are_watched(chart, tmp_path, served, flags, want):
    rendered = chart.render(apis=[f"scheduling.k8s.io/{api}" for api in served], flags=flags)
    groups = understood(rendered, tmp_path)[1].groups
    assert (groups.pod_group, groups.composite_pod_group) == want


@pytest.mark.parametrize("more", ["", ",preemption.enabled=true", ",kinds.pod.schedulerNames={default-scheduler}"])
def test_scheduling_on_shared_nodes_is_refused_with_both_ways(chart, more):
    with pytest.raises(RefusedError, match=r"all-pods\.yaml.*acceptSharedNodes=true"):
        chart.render(flags=[SCHEDULE + more])
