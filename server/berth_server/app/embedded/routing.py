"""Reads from the chart's admission policy which Pods go to Berth, so that a snapshot answers as the server would.

The chart can install a MutatingAdmissionPolicy that gives new Pods Berth's schedulerName. That policy has the server's
configuration in an annotation.
"""

from dataclasses import replace
from typing import Final

import msgspec

from berth_server.api.ports import KubeError
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config, parse_config
from berth_server.config.preemption import PreemptionConfig
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.discovery import serves
from berth_server.kube.informer.pages import page_of
from berth_server.objects.followed import Api
from berth_server.objects.repair import decode_served
from berth_server.objects.template import at

POLICIES: Final = Api("MutatingAdmissionPolicy", "admissionregistration.k8s.io", "v1", "mutatingadmissionpolicies")
_LABEL: Final = "berth.dev/routing"
"""The label by which the chart's policy is found."""
_ANNOTATION: Final = "berth.dev/config"
_ASSUMED: Final = "so answers assume that no new Pod is routed to Berth; if some are, pass the server's --config"


async def with_routing(given: Config, connection: Connection) -> tuple[Config, str]:
    """Return `given` with the settings of Pods and preemption of the Berth that gets routed Pods, if there is one.

    The second value is a warning if the routing cannot be found out, and otherwise "".

    The user's own settings win. Profiles are never taken, because the cluster must not choose which plugins run here.
    """
    try:
        if given.pods.routing.enabled or not await serves(connection, POLICIES):
            return given, ""
        policies = page_of(await connection.request("GET", POLICIES.path(), params={"labelSelector": _LABEL})).items
    except KubeError:
        return given, f"cannot list {POLICIES.plural}, {_ASSUMED}"
    if not policies:
        return given, ""
    if len(policies) > 1:
        return given, f"several {POLICIES.plural} have the label {_LABEL}, {_ASSUMED}"
    policy = decode_served(msgspec.json.Decoder(), policies[0])
    annotations = at(policy, "metadata", "annotations")  # empty if the policy has none
    try:
        installed = parse_config(annotations[_ANNOTATION])
    except (KeyError, ConfigError):
        return given, f"this version cannot read the annotation {_ANNOTATION} of the routing policy, {_ASSUMED}"
    # Settings that equal the defaults mean that the user has set none.
    preemption = installed.preemption if given.preemption == PreemptionConfig() else given.preemption
    return replace(given, pods=installed.pods, preemption=preemption), ""
