"""Infers which features a Node must list in `status.declaredFeatures` to run a Pod.

For example, a Pod with a restart rule RestartAllContainers needs a kubelet that declares
RestartAllContainersOnContainerExits. The features are those that kube-scheduler 1.38 infers from a Pod's spec.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from berth_server.kinds.pod.model.objects import Container, PodSpec, SecurityContext
from berth_server.objects.json_values import at

_ML_DSA_KEYS: Final = ("MLDSA44", "MLDSA65", "MLDSA87")


def required_features(spec: PodSpec) -> frozenset[str]:
    """Return the names of the features that the Pod needs. Never raises."""
    return frozenset(name for name, is_needed in FEATURES.items() if is_needed(spec))


def _containers(spec: PodSpec) -> tuple[Container, ...]:
    # Ephemeral containers are left out, because they can be added only to a Pod that already exists.
    return (*(spec.init_containers or ()), *(spec.containers or ()))


def _container_security_contexts(spec: PodSpec) -> Iterator[SecurityContext]:
    return (container.security_context for container in _containers(spec) if container.security_context is not None)


def _has_restart_all_rule(spec: PodSpec) -> bool:
    for container in _containers(spec):
        rules = container.restart_policy_rules
        if isinstance(rules, list) and any(at(rule).get("action") == "RestartAllContainers" for rule in rules):
            return True
    return False


def _has_oci_profile(spec: PodSpec) -> bool:
    for context in (spec.security_context, *_container_security_contexts(spec)):
        if context is not None and at(context.seccomp_profile).get("type") == "OCI":
            return True
    return False


def _has_ml_dsa_key(spec: PodSpec) -> bool:
    for volume in spec.volumes or ():
        for certificate in volume.certificates:
            if at(certificate).get("keyType") in _ML_DSA_KEYS:
                return True
    return False


def _has_cgroup_namespace(spec: PodSpec) -> bool:
    return any(container.host_cgroup_namespace is not None for container in _containers(spec))


def _has_cgroup_options(spec: PodSpec) -> bool:
    return any(
        at(context.cgroup_options).get("mountMode") is not None for context in _container_security_contexts(spec)
    )


def _has_user_namespace_on_host_network(spec: PodSpec) -> bool:
    return spec.host_network is True and spec.host_users is False


def _has_bind_mount_options(spec: PodSpec) -> bool:
    for container in _containers(spec):
        for mount in container.volume_mounts or ():
            if mount.bind_mount_options:
                return True
    return False


def _has_isolated_network(spec: PodSpec) -> bool:
    return bool(spec.pod_network == "Isolated")


def _has_pid_limit(spec: PodSpec) -> bool:
    return at(spec.resources, "limits").get("pids") is not None


FEATURES: Final[Mapping[str, Callable[[PodSpec], bool]]] = {
    "CgroupNamespacesSupport": _has_cgroup_namespace,
    "CgroupOptions": _has_cgroup_options,
    "NetworkIsolatedPods": _has_isolated_network,
    "PerPodPIDLimit": _has_pid_limit,
    "PodCertificateMLDSA": _has_ml_dsa_key,
    "RestartAllContainersOnContainerExits": _has_restart_all_rule,
    "SecurityProfileOCI": _has_oci_profile,
    "UserNamespacesHostNetworkSupport": _has_user_namespace_on_host_network,
    "VolumeBindMountOptions": _has_bind_mount_options,
}
"""For each feature, whether a Pod needs it."""
