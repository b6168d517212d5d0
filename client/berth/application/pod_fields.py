"""Finds misspelled fields in Pod templates. It checks the parts that affect placement, and does not check values."""

from collections.abc import Iterator
from difflib import get_close_matches
from typing import Any, Final

from berth.manifests.places import Path

_Fields = dict[str, Any]
"""Field name -> the fields of its object or of its list's elements, or None if they are not checked."""


def _fields(names: str, **nested: _Fields) -> _Fields:
    return {**dict.fromkeys(names.split()), **nested}


def _affinity(required: _Fields, preferred: _Fields) -> _Fields:
    return {
        "requiredDuringSchedulingIgnoredDuringExecution": required,
        "preferredDuringSchedulingIgnoredDuringExecution": preferred,
    }


_RESOURCES: Final = _fields("limits requests claims")
_EXPRESSION: Final = _fields("key operator values")
_SELECTOR: Final = _fields("matchLabels", matchExpressions=_EXPRESSION)
_NODE_TERM: Final = _fields("", matchExpressions=_EXPRESSION, matchFields=_EXPRESSION)
_POD_TERM: Final = _fields(
    "namespaces topologyKey matchLabelKeys mismatchLabelKeys", labelSelector=_SELECTOR, namespaceSelector=_SELECTOR
)
_POD_AFFINITY: Final = _affinity(_POD_TERM, _fields("weight", podAffinityTerm=_POD_TERM))
_CONTAINER: Final = _fields(
    "name image command args workingDir envFrom env resizePolicy restartPolicy restartPolicyRules volumeMounts"
    " volumeDevices livenessProbe readinessProbe startupProbe lifecycle terminationMessagePath"
    " terminationMessagePolicy imagePullPolicy securityContext hostCgroupNamespace stdin stdinOnce tty",
    resources=_RESOURCES,
    ports=_fields("name hostPort containerPort protocol hostIP"),
)
_SPEC: Final = _fields(
    "volumes ephemeralContainers restartPolicy terminationGracePeriodSeconds activeDeadlineSeconds dnsPolicy"
    " nodeSelector serviceAccountName serviceAccount automountServiceAccountToken nodeName hostNetwork hostPID hostIPC"
    " shareProcessNamespace securityContext imagePullSecrets hostname subdomain schedulerName hostAliases"
    " priorityClassName priority dnsConfig readinessGates runtimeClassName enableServiceLinks preemptionPolicy"
    " overhead setHostnameAsFQDN os hostUsers schedulingGates resourceClaims hostnameOverride schedulingGroup"
    " evictionResponders podNetwork workloadRef",
    containers=_CONTAINER,
    initContainers=_CONTAINER,
    resources=_RESOURCES,
    tolerations=_fields("key operator value effect tolerationSeconds"),
    topologySpreadConstraints=_fields(
        "maxSkew topologyKey whenUnsatisfiable minDomains nodeAffinityPolicy nodeTaintsPolicy matchLabelKeys",
        labelSelector=_SELECTOR,
    ),
    affinity={
        "nodeAffinity": _affinity({"nodeSelectorTerms": _NODE_TERM}, _fields("weight", preference=_NODE_TERM)),
        "podAffinity": _POD_AFFINITY,
        "podAntiAffinity": _POD_AFFINITY,
    },
)
_TEMPLATE: Final = _fields("apiVersion kind metadata status", spec=_SPEC)
POD_FIELDS: Final = frozenset(_SPEC)
INERT_FIELDS: Final = frozenset(_CONTAINER) - {"ports"}
"""The fields of a container that can be left out without a change of placement, once its resources are counted."""


def unknown_fields(value: Any, path: Path, known: _Fields = _TEMPLATE) -> Iterator[tuple[Path, str]]:
    """Yield the path of each unknown field in a Pod template, and a message."""
    if isinstance(value, list):
        for index, element in enumerate(value):
            yield from unknown_fields(element, (*path, index), known)
    for key, element in value.items() if isinstance(value, dict) else ():
        if key not in known:
            hint = "".join(f'; did you mean "{close}"?' for close in get_close_matches(key, known, 1, 0.7))
            yield (*path, key), f'unknown field "{key}" is ignored{hint}'
        elif known[key]:
            yield from unknown_fields(element, (*path, key), known[key])
