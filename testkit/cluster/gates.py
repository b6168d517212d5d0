"""The flags that make a test API server serve the Workload API: its versions and feature gates."""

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
