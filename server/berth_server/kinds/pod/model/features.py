"""Infers which features a Node must list in `status.declaredFeatures` to run a Pod.

For example, a Pod with a restart rule RestartAllContainers needs a kubelet that declares
RestartAllContainersOnContainerExits. The features are those that kube-scheduler 1.38 infers from a Pod's spec.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from berth_server.kinds.pod.model.objects import Container, PodSpec, SecurityContext

_ML_DSA_KEYS: Final = ("MLDSA44", "MLDSA65", "MLDSA87")


def required_features(spec: PodSpec) -> frozenset[str]:
    """Return the names of the features that the Pod needs. Never raises."""
    return frozenset(name for name, is_needed in FEATURES.items() if is_needed(spec))


def _containers(spec: PodSpec) -> tuple[Container, ...]:
    # Ephemeral containers are left out, because they can be added only to a Pod that already exists.
    return (*(spec.init_containers or ()), *(spec.containers or ()))


def _contexts(spec: PodSpec) -> Iterator[SecurityContext]:
    return (container.security_context for container in _containers(spec) if container.security_context is not None)


def _field(raw: Any, name: str) -> Any:
    return raw.get(name) if isinstance(raw, dict) else None


def _restarts_all(spec: PodSpec) -> bool:
    rule_lists = (
        container.restart_policy_rules
        for container in _containers(spec)
        if isinstance(container.restart_policy_rules, list)
    )
    return any(
        _field(rule, "action") == "RestartAllContainers"
        for rules_of_container in rule_lists
        for rule in rules_of_container
    )


def _has_oci_profile(spec: PodSpec) -> bool:
    contexts = (spec.security_context, *_contexts(spec))
    return any(context is not None and _field(context.seccomp_profile, "type") == "OCI" for context in contexts)


def _has_ml_dsa_key(spec: PodSpec) -> bool:
    return any(
        _field(certificate, "keyType") in _ML_DSA_KEYS
        for volume in spec.volumes or ()
        for certificate in volume.certificates
    )


def _has_cgroup_namespace(spec: PodSpec) -> bool:
    return any(container.host_cgroup_namespace is not None for container in _containers(spec))


def _has_cgroup_options(spec: PodSpec) -> bool:
    return any(_field(context.cgroup_options, "mountMode") is not None for context in _contexts(spec))


def _has_user_namespace_on_host_network(spec: PodSpec) -> bool:
    return spec.host_network is True and spec.host_users is False


def _has_bind_mount_options(spec: PodSpec) -> bool:
    return any(mount.bind_mount_options for container in _containers(spec) for mount in container.volume_mounts or ())


FEATURES: Final[Mapping[str, Callable[[PodSpec], bool]]] = {
    "CgroupNamespacesSupport": _has_cgroup_namespace,
    "CgroupOptions": _has_cgroup_options,
    "NetworkIsolatedPods": lambda spec: bool(spec.pod_network == "Isolated"),
    "PerPodPIDLimit": lambda spec: _field(_field(spec.resources, "limits"), "pids") is not None,
    "PodCertificateMLDSA": _has_ml_dsa_key,
    "RestartAllContainersOnContainerExits": _restarts_all,
    "SecurityProfileOCI": _has_oci_profile,
    "UserNamespacesHostNetworkSupport": _has_user_namespace_on_host_network,
    "VolumeBindMountOptions": _has_bind_mount_options,
}
"""For each feature, whether a Pod needs it."""
