"""The feature gates that control which group kinds and fields an API server accepts.

All are disabled by default. The API server silently drops the fields of a disabled gate, which can change the meaning
of a manifest; `review` shows what remains. `releases` lists the gates of each Kubernetes release.
"""

from enum import StrEnum


class Gate(StrEnum):
    """A feature gate, by the name that `--feature-gates` takes."""

    GENERIC_WORKLOAD = "GenericWorkload"
    TOPOLOGY = "TopologyAwareWorkloadScheduling"
    COMPOSITE = "CompositePodGroup"
    PREEMPTION_POLICY = "PodGroupPreemptionPolicy"
    RESOURCE_CLAIMS = "DRAWorkloadResourceClaims"
    WORKLOAD_WITH_JOB = "WorkloadWithJob"
    # Not a group feature. It enables a Pod's `evictionResponders`, and a Pod that sets them cannot be in a group.
    EVICTION_REQUESTS = "EvictionRequestAPI"


NEEDS = {
    Gate.TOPOLOGY: (Gate.GENERIC_WORKLOAD,),
    Gate.COMPOSITE: (Gate.GENERIC_WORKLOAD, Gate.TOPOLOGY),
    Gate.PREEMPTION_POLICY: (Gate.GENERIC_WORKLOAD,),
    Gate.RESOURCE_CLAIMS: (Gate.GENERIC_WORKLOAD,),
    Gate.WORKLOAD_WITH_JOB: (Gate.GENERIC_WORKLOAD,),
}
"""The gates that each gate depends on (pkg/features: defaultKubernetesFeatureGateDependencies)."""
