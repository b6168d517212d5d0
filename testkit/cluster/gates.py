"""The Workload API as an API server of tests serves it: which versions, under which feature gates."""

from collections.abc import Collection

from berth.workload import RELEASES
from testkit.cluster.binaries import RELEASE

# Not among the versions that are served by default, as everything before v1.
_VERSIONS = ("scheduling.k8s.io/v1beta1", "scheduling.k8s.io/v1alpha3")


def workload_flags(gates: Collection[str] | None = None, release: str = RELEASE) -> tuple[str, ...]:
    """Return the flags of an API server with exactly these gates open, of those that the Workload API depends on.

    None is all that are about groups.
    """
    known = RELEASES[release]
    opened = known.all_gates if gates is None else gates
    switches = ",".join(f"{gate}={str(gate in opened).lower()}" for gate in sorted(known.gates))
    return f"--runtime-config={','.join(f'{version}=true' for version in _VERSIONS)}", f"--feature-gates={switches}"
