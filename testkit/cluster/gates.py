"""Flags of a test API server: the versions and feature gates of the Workload API, and admission plugins."""

from collections.abc import Collection

from berth.workload import RELEASES
from testkit.cluster.binaries import RELEASE

# Like all versions before v1, these are not served by default.
_VERSIONS = ("scheduling.k8s.io/v1beta1", "scheduling.k8s.io/v1alpha3")


def workload_flags(gates: Collection[str] | None = None, release: str = RELEASE) -> tuple[str, ...]:
    """Return API server flags that enable exactly `gates` among the feature gates that the Workload API depends on.

    None enables all the gates for groups.
    """
    known = RELEASES[release]
    opened = known.all_gates if gates is None else gates
    switches = ",".join(f"{gate}={str(gate in opened).lower()}" for gate in sorted(known.gates))
    return f"--runtime-config={','.join(f'{version}=true' for version in _VERSIONS)}", f"--feature-gates={switches}"


def admission_flags(*disabled: str) -> tuple[str, ...]:
    """Return API server flags that disable these admission plugins, and the one that taints new Nodes.

    No kubelet runs that would make the Nodes ready.
    """
    return (f"--disable-admission-plugins={','.join(('TaintNodesByCondition', *disabled))}",)


def scheduling_flags(*disabled: str) -> tuple[str, ...]:
    """Return the flags for scheduling Pods and groups without kubelets. See `admission_flags` for `disabled`."""
    return *workload_flags(), *admission_flags(*disabled)
