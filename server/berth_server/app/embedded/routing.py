"""Reads from the chart's admission policy which Pods go to Berth, so that a snapshot answers as the server would.

The chart can install a MutatingAdmissionPolicy that gives new Pods Berth's schedulerName. That policy has the server's
configuration in an annotation.
"""

from dataclasses import replace
from typing import Any, Final

import msgspec

from berth_server.api.ports import KubeError
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config, PreemptionConfig
from berth_server.config.file_parser import parse_config
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.discovery import serves
from berth_server.kube.informer.pages import page_of
from berth_server.objects.decode import decode_served
from berth_server.objects.followed import Api
from berth_server.objects.template import at

POLICIES: Final = Api("MutatingAdmissionPolicy", "admissionregistration.k8s.io", "v1", "mutatingadmissionpolicies")
_LABEL: Final = "berth.dev/routing"
"""The label by which the chart's policy is found."""
_ANNOTATION: Final = "berth.dev/config"
_EFFECT_OF_UNKNOWN_ROUTING: Final = (
    "so answers assume that no new Pod is routed to Berth; if some are, pass the server's --config"
)


class _UnknownRoutingError(Exception):
    """It cannot be found out whether the cluster routes Pods to Berth. The message says why."""


async def with_routing(user_config: Config, connection: Connection) -> tuple[Config, str]:
    """Return `user_config` with the settings of Pods and preemption of the Berth that gets routed Pods, if any.

    The second value is a warning if the routing cannot be found out, and otherwise "".

    The user's own settings win. Profiles are never taken, because the cluster must not choose which plugins run here.
    """
    if user_config.pods.routing.enabled:
        return user_config, ""
    try:
        installed = await _read_installed_config(connection)
    except _UnknownRoutingError as error:
        return user_config, f"{error}, {_EFFECT_OF_UNKNOWN_ROUTING}"
    if installed is None:
        return user_config, ""

    user_has_set_preemption = user_config.preemption != PreemptionConfig()
    preemption = user_config.preemption if user_has_set_preemption else installed.preemption
    return replace(user_config, pods=installed.pods, preemption=preemption), ""


async def _read_installed_config(connection: Connection) -> Config | None:
    """Return the configuration in the routing policy, or None if the cluster has no such policy."""
    try:
        if not await serves(connection, POLICIES):
            return None
        page = await connection.request("GET", POLICIES.path(), params={"labelSelector": _LABEL})
        policies = page_of(page).items
    except KubeError:
        raise _UnknownRoutingError(f"cannot list {POLICIES.plural}") from None

    if not policies:
        return None
    if len(policies) > 1:
        raise _UnknownRoutingError(f"several {POLICIES.plural} have the label {_LABEL}")
    return _parse_annotation(decode_served(msgspec.json.Decoder(), policies[0]))


def _parse_annotation(policy: Any) -> Config:
    annotations = at(policy, "metadata", "annotations")  # empty if the policy has none
    try:
        return parse_config(annotations[_ANNOTATION])
    except (KeyError, ConfigError):
        problem = f"this version cannot read the annotation {_ANNOTATION} of the routing policy"
        raise _UnknownRoutingError(problem) from None
