"""Explains the waits that are not about fitting: a provisioner, a scheduler or a controller has yet to act.

`inspection.explain` and `inspection.reports` ask about five cases, which do not depend on each other:

- A Pod names a scheduler that does not run: `cause_of_silent_scheduler`.
- Berth may not list the Nodes, and can only check a Pod's claims and quote its scheduler: `cause_without_listed_nodes`.
- A controller lacks Pods, for example because of a ResourceQuota: `causes_of_uncreated_pods`.
- A DaemonSet creates no Pod for some Nodes, or for any: `describe_skipped_nodes` and `wants_no_node`.
- A claim waits for its provisioner to create the volume: `cause_of_provisioning`.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import numpy as np

from berth.commands import command
from berth_server.kinds.pod.devices.pod_claims import pod_claims
from berth_server.kinds.pod.devices.reasons import WORDS, DeviceRefusal
from berth_server.kinds.pod.devices.stored import ResourceClaim
from berth_server.kinds.pod.model.controllers import SUSPENDED
from berth_server.kinds.pod.model.disks import DRIVER_OF_PLUGIN
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DEFAULT_SCHEDULER, ClaimUse, needs_of
from berth_server.kinds.pod.plugins.culprits import join_first_few, term_text
from berth_server.kinds.pod.plugins.nodes import daemon_candidates, nodes_selected_by, tolerated
from berth_server.kinds.pod.simulation.admission.policies import JSON, Policies, ResourceQuota
from berth_server.kinds.pod.volumes.claims import refusal, waiting_class
from berth_server.kinds.pod.volumes.facts import ClaimFacts, claim_of
from berth_server.objects.advice import REFUSED, Cause
from berth_server.objects.item import Item
from berth_server.objects.json_values import at
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.view import View

PROVISIONING: Final = "ClaimProvisioning"
SCHEDULER_SILENT: Final = "SchedulerSilent"
SCHEDULER_MESSAGE: Final = "SchedulerMessage"


def cause_of_silent_scheduler(item: Item) -> Cause | None:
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


def cause_without_listed_nodes(item: Item, view: View) -> Cause:
    """Return the best cause that can be given if Berth may not list the Nodes, or all Pods on them.

    A Pod's claims are in its own namespace, so they can still be checked. If they are fine, the cause quotes the
    message of the Pod's scheduler.
    """
    scheduler = routing_of(item).scheduler
    if item.message:
        report = f"{scheduler} reports: {item.message.removesuffix('.')}"
        facts = [f"{report}."]
    else:
        report = f"{scheduler} has not reported on it"
        facts = []

    claim_cause = _cause_of_volume_claims(item, view, facts) or _cause_of_resource_claims(item, view, facts)
    return claim_cause or Cause(SCHEDULER_MESSAGE, report, summary=report)


def _cause_of_volume_claims(item: Item, view: View, facts: list[str]) -> Cause | None:
    problem = refusal(item, view)
    if not problem:
        return None
    message = problem.note or problem.message
    return Cause(problem.reason, message, facts, summary=message)


def _cause_of_resource_claims(item: Item, view: View, facts: list[str]) -> Cause | None:
    if not needs_of(item).resource_claims or view.is_forbidden(ResourceClaim.kind):
        return None
    outcome = pod_claims(item, view)
    if not isinstance(outcome, DeviceRefusal):
        return None
    reason, _phrase, _remedy = WORDS[outcome.reason]
    return Cause(reason, outcome.message, facts, summary=outcome.message)


def causes_of_uncreated_pods(controllers: Sequence[Related], related: Mapping[RelatedKey, Related]) -> list[Cause]:
    """Return why each controller has fewer Pods than it wants."""
    if not controllers:
        return []  # this saves the search for quotas
    policies = Policies(related.values())
    return [_cause_of_missing_pods(controller, policies) for controller in controllers]


def _cause_of_missing_pods(controller: Related, policies: Policies) -> Cause:
    missing = controller.missing_replicas
    assert missing is not None
    if missing.reason == SUSPENDED:
        return Cause(SUSPENDED, "it is suspended", ["A Job creates no Pods while its spec.suspend is true."])
    if missing.reason == REFUSED:
        detail = f": {missing.message}" if missing.message else ""
        return Cause(REFUSED, f"the API server refuses them{detail}")

    # The controller's status gives no reason. A refusal may show only as an Event, and a quota is its usual cause.
    quotas = policies.of(ResourceQuota, controller.namespace)
    clause = (
        f"ResourceQuota {join_first_few(quotas, ' or ')} may refuse them" if quotas else "they have not been created"
    )
    describe = command("kubectl describe {}/{} -n {}", controller.kind.lower(), controller.name, controller.namespace)
    return Cause(
        missing.reason,
        clause,
        [*_describe_quota_usage(quotas), f"If the API server refuses them, `{describe}` shows why."],
    )


def _describe_quota_usage(quotas: Mapping[str, JSON]) -> Iterator[str]:
    """Yield a sentence for each ResourceQuota, with how much of each limit is used."""
    for name, quota in quotas.items():
        used = at(quota, "status", "used")
        limits = [f"{used.get(key, 0)} of {hard} {key}" for key, hard in at(quota, "spec", "hard").items()]
        if limits:
            yield f"ResourceQuota {name} has used {join_first_few(limits, most=8)}."


def describe_skipped_nodes(daemon: Item, view: View) -> Iterator[str]:
    """Yield sentences on how many Nodes a DaemonSet leaves out, and why. `daemon` is a Pod of that DaemonSet.

    Any caller may read the sentences, so they name no Node.
    """
    needs = needs_of(daemon)
    total = len(view.columns)
    is_selected = nodes_selected_by(view, needs)

    unselected_count = np.count_nonzero(~is_selected)
    if unselected_count:
        selection = _describe_selection(daemon)
        yield f"The DaemonSet leaves out {unselected_count} of {total} Nodes, because it selects only {selection}."

    has_only_tolerated_taints = tolerated(view, needs.tolerations)
    tainted_count = np.count_nonzero(is_selected & ~has_only_tolerated_taints)
    if tainted_count:
        yield f"The DaemonSet leaves out {tainted_count} of {total} Nodes, because it does not tolerate their taints."


def _describe_selection(pod: Item) -> str:
    """List the labels of the Pod's node selector, and the terms of its required node affinity."""
    needs = needs_of(pod)
    rules = [f"{key}={value}" for key, value in needs.selector]
    node_affinity = join_first_few((term_text(term) for term in needs.nodes or ()), " or ")
    if node_affinity:
        rules.append(node_affinity)
    return join_first_few(rules) or "an empty term"


def wants_no_node(daemon: Item, view: View) -> bool:
    """Whether the cluster has Nodes, and the DaemonSet of the Pod `daemon` creates a Pod on none of them."""
    return len(view.columns) > 0 and not daemon_candidates(daemon, view)


def cause_of_provisioning(item: Item, view: View) -> Cause | None:
    """Return a cause if a claim of the Pod has a selected Node and still waits for its new volume, or else None."""
    for use in needs_of(item).claims:
        claim = claim_of(view, use)
        if claim is None or not claim.selected_node:
            continue
        # This is None unless the claim is unbound, and the mode of its StorageClass is WaitForFirstConsumer.
        storage_class = waiting_class(view, claim)
        if storage_class is not None:
            return _cause_of_provisioner(use, claim, storage_class.provisioner)
    return None


def _cause_of_provisioner(use: ClaimUse, claim: ClaimFacts, provisioner: str) -> Cause:
    # An in-tree name, such as kubernetes.io/aws-ebs, stands for a CSI driver that must be installed.
    driver = DRIVER_OF_PLUGIN.get(provisioner, provisioner)
    summary = f"provisioner {driver} has not created the volume"
    describe = command("kubectl describe pvc/{} -n {}", use.name, use.namespace)
    facts = [
        f"The claim has the StorageClass {claim.storage_class}, and is to be used on {claim.selected_node}.",
        f"Check that the provisioner runs, and see `{describe}`.",
    ]
    return Cause(PROVISIONING, f"{summary} of claim {use.name}", facts, summary=summary)
