"""Explains the waits that are not about fitting: a provisioner, a scheduler or a controller has yet to act.

For example, a Pod names a scheduler that does not run, or a ResourceQuota keeps a ReplicaSet from creating its Pods.
`inspection.explain` and `inspection.reports` call these functions.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from berth_server.kinds.pod.devices.pod_claims import pod_claims
from berth_server.kinds.pod.devices.reasons import WORDS, DeviceRefusal
from berth_server.kinds.pod.devices.stored import ResourceClaim
from berth_server.kinds.pod.model.controllers import SUSPENDED
from berth_server.kinds.pod.model.disks import DRIVER_OF_PLUGIN
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DEFAULT_SCHEDULER, needs_of
from berth_server.kinds.pod.plugins.culprits import listed, term_text
from berth_server.kinds.pod.plugins.nodes import selected, tolerated
from berth_server.kinds.pod.simulation.admission.policies import JSON, Policies, ResourceQuota
from berth_server.kinds.pod.simulation.changes import daemon_candidates
from berth_server.kinds.pod.volumes.claims import refusal, waiting_class
from berth_server.kinds.pod.volumes.facts import claim_of
from berth_server.objects.advice import REFUSED, Cause
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.template import at
from berth_server.state.view import View

PROVISIONING: Final = "ClaimProvisioning"
SCHEDULER_SILENT: Final = "SchedulerSilent"
SCHEDULER_MESSAGE: Final = "SchedulerMessage"


def unserved(item: Item) -> Cause | None:
    """Return a cause if the Pod names a custom scheduler that does not seem to run, or else None.

    A scheduler that runs either binds a Pod, or gives it the condition PodScheduled within moments.
    """
    scheduler = routing_of(item).scheduler
    has_answered = item.conditions or item.message  # both come from the condition PodScheduled
    if scheduler == DEFAULT_SCHEDULER or has_answered:
        return None
    fact = f"Check spec.schedulerName, and that a scheduler named {scheduler} runs."
    summary = f"no scheduler named {scheduler} has answered"
    return Cause(SCHEDULER_SILENT, summary, [fact], summary=summary)


def without_candidates(item: Item, view: View) -> Cause:
    """Return the best cause that can be given if Berth may not list the Nodes, or all Pods on them.

    A Pod's claims are in its own namespace, so they can still be checked. If they are fine, the cause quotes the
    message of the Pod's scheduler.
    """
    scheduler = routing_of(item).scheduler
    report = f"{scheduler} reports: {item.message.removesuffix('.')}" if item.message else ""
    facts = [f"{report}."] if report else []
    if claim_problem := refusal(item, view):
        problem = claim_problem.note or claim_problem.message
        return Cause(claim_problem.reason, problem, facts, summary=problem)
    can_check_devices = needs_of(item).resource_claims and not view.is_forbidden(ResourceClaim.kind)
    if can_check_devices and isinstance(device_problem := pod_claims(item, view), DeviceRefusal):
        reason, _phrase, _remedy = WORDS[device_problem.reason]
        return Cause(reason, device_problem.message, facts, summary=device_problem.message)
    report = report or f"{scheduler} has not reported on it"
    return Cause(SCHEDULER_MESSAGE, report, summary=report)


def uncreated(controllers: Sequence[Related], related: Mapping[RelatedKey, Related]) -> list[Cause]:
    """Return why each controller has fewer Pods than it wants."""
    policies = Policies(related.values() if controllers else ())  # without controllers, skip the search for quotas
    return [_uncreated(controller, policies) for controller in controllers]


def skipped_nodes(daemon: Item, view: View) -> Iterator[str]:
    """Yield sentences on how many Nodes a DaemonSet leaves out, and why. `daemon` is a Pod of that DaemonSet.

    Any caller may read the sentences, so they name no Node.
    """
    needs = needs_of(daemon)
    total = len(view.columns)
    is_selected = selected(view, needs)
    labels = [f"{key}={value}" for key, value in needs.selector]
    node_affinity = listed(map(term_text, needs.nodes or ()), " or ")
    rules = listed(filter(None, [*labels, node_affinity]))
    reasons = {
        f"it selects only {rules or 'an empty term'}": ~is_selected,
        "it does not tolerate their taints": is_selected & ~tolerated(view, needs.tolerations),
    }
    for reason, rows in reasons.items():
        if rows.any():
            yield f"The DaemonSet leaves out {rows.sum()} of {total} Nodes, because {reason}."


def wants_no_node(daemon: Item, view: View) -> bool:
    """Whether the cluster has Nodes, and the DaemonSet of the Pod `daemon` creates a Pod on none of them."""
    return len(view.columns) > 0 and not daemon_candidates(daemon, view)


def _uncreated(controller: Related, policies: Policies) -> Cause:
    missing = controller.missing_replicas
    assert missing is not None
    if missing.reason == SUSPENDED:
        return Cause(SUSPENDED, "it is suspended", ["A Job creates no Pods while its spec.suspend is true."])
    if missing.reason == REFUSED:
        detail = f": {missing.message}" if missing.message else ""
        return Cause(REFUSED, f"the API server refuses them{detail}")
    # The other controllers report a refusal only as an Event. A quota is the usual reason.
    quotas = policies.of(ResourceQuota, controller.namespace)
    clause = f"ResourceQuota {listed(quotas, ' or ')} may refuse them" if quotas else "they have not been created"
    command = f"kubectl describe {controller.kind.lower()}/{controller.name} -n {controller.namespace}"
    return Cause(missing.reason, clause, [*_usage(quotas), f"`{command}` shows the refusals of the API server."])


def _usage(quotas: Mapping[str, JSON]) -> Iterator[str]:
    """Yield a sentence for each ResourceQuota, with how much of each limit is used."""
    for name, quota in quotas.items():
        used = at(quota, "status", "used")
        limits = [f"{used.get(key, 0)} of {hard} {key}" for key, hard in at(quota, "spec", "hard").items()]
        if limits:
            yield f"ResourceQuota {name} has used {listed(limits, most=8)}."


def provisioning(item: Item, view: View) -> Cause | None:
    """Return a cause if a claim of the Pod has a selected Node and still waits for its new volume, or else None."""
    for use in needs_of(item).claims:
        claim = claim_of(view, use)
        # `waiting_class` is the StorageClass of an unbound claim, if its mode is WaitForFirstConsumer.
        storage_class = None if claim is None else waiting_class(view, claim)
        if claim is not None and storage_class is not None and claim.selected_node:
            # An in-tree name, such as kubernetes.io/aws-ebs, stands for a CSI driver that must be installed.
            provisioner = DRIVER_OF_PLUGIN.get(storage_class.provisioner, storage_class.provisioner)
            summary = f"provisioner {provisioner} has not created the volume"
            facts = [
                f"The claim has the StorageClass {claim.storage_class}, and is to be used on {claim.selected_node}.",
                f"Check that the provisioner runs, and see `kubectl describe pvc/{use.name} -n {use.namespace}`.",
            ]
            return Cause(PROVISIONING, f"{summary} of claim {use.name}", facts, summary=summary)
    return None
