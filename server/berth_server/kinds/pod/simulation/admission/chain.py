"""Runs the API server's defaults and admission plugins on the manifest of a Pod, in the API server's order.

A question about a manifest must be answered for the Pod that would be stored. For example, a RuntimeClass adds overhead
and a node selector. The result, an `Admitted`, has the changed manifest, the first reason for a refusal, and the
*charges*: what the Pod counts against each quota. The caller checks whether the quotas have enough left.
"""

import itertools
from collections.abc import Mapping

import msgspec

from berth_server.kinds.pod.model.objects import POD, Namespace
from berth_server.kinds.pod.simulation.admission import claims, cost, defaults, limits, quotas, validation
from berth_server.kinds.pod.simulation.admission.claim_usage import CLAIM_KINDS
from berth_server.kinds.pod.simulation.admission.class_plugins import (
    AdmissionNotes,
    PriorityPlugin,
    apply_runtime_class,
)
from berth_server.kinds.pod.simulation.admission.policies import JSON, LimitRange, Policies, ResourceQuota
from berth_server.kinds.pod.simulation.admission.values import fill_missing
from berth_server.objects.admission import Admitted
from berth_server.objects.related import FORBIDDEN, Related, RelatedKey
from berth_server.objects.template import at
from berth_server.state.indexes import Indexes


def admit(manifest: bytes, related: Mapping[RelatedKey, Related], indexes: Indexes) -> Admitted:
    """Predict what the API server would do with the manifest of a Pod."""
    pod = msgspec.json.decode(manifest)
    spec = pod.get("spec")
    if not isinstance(spec, dict):
        return Admitted(manifest)
    namespace = at(pod, "metadata").get("namespace", "")
    policies = indexes.get(Policies)
    cost.check_policies(spec, namespace, policies)

    # 1. The steps that change the Pod.
    notes = AdmissionNotes()
    _add_caveat_if_forbidden(LimitRange.kind, related, notes)
    limit_ranges = policies.of(LimitRange, namespace)
    _mutate_pod(pod, limit_ranges, policies, notes)

    # 2. The steps that only check the Pod.
    _add_caveat_if_forbidden(ResourceQuota.kind, related, notes)
    covering_quotas = quotas.quotas_covering(spec, policies.of(ResourceQuota, namespace))
    charges = tuple(quotas.charges(spec, namespace, covering_quotas))
    refusal = _first_refusal(spec, notes, limit_ranges, covering_quotas)
    admitted = Admitted(msgspec.json.encode(pod), refusal, tuple(notes.caveats), charges)

    # 3. The claims that controllers would create for the Pod.
    claim_admission = claims.ClaimAdmission(related, indexes, namespace)
    return admitted.with_parts(claim_admission.admit_templates(spec))


def _add_caveat_if_forbidden(kind: str, related: Mapping[RelatedKey, Related], notes: AdmissionNotes) -> None:
    # For each kind that Berth cannot list, the state has a marker object that is named after the kind.
    if (POD, FORBIDDEN, "", kind) in related:
        notes.caveats.append(f"{kind} (cannot list {kind.lower()}s)")


def _mutate_pod(pod: JSON, limit_ranges: Mapping[str, JSON], policies: Policies, notes: AdmissionNotes) -> None:
    """Apply the defaults and the mutating plugins to the Pod, in place."""
    spec = pod["spec"]
    defaults.default_containers(spec)
    limits.apply_defaults(spec, limit_ranges)
    priority = PriorityPlugin(policies, notes)
    priority.check(spec)
    priority.apply(spec)
    defaults.default_tolerations(spec)
    apply_runtime_class(spec, policies, notes)
    cost.check_constraints(pod)
    defaults.default_pod_resources(spec)


def _first_refusal(
    spec: JSON, notes: AdmissionNotes, limit_ranges: Mapping[str, JSON], covering_quotas: Mapping[str, JSON]
) -> str:
    """Return the first reason why the API server would refuse the Pod, or "" if there is none."""
    # The checks are lazy, because there can be a reason for each pair of container and rule.
    refusals = itertools.chain(
        notes.refusals,
        validation.violations(spec),
        limits.violations(spec, limit_ranges),
        quotas.violations(spec, covering_quotas),
    )
    return next(refusals, "")


def admit_group(manifest: bytes, related: Mapping[RelatedKey, Related], indexes: Indexes) -> Admitted:
    """Give a PodGroup or CompositePodGroup the priority of its PriorityClass."""
    group = msgspec.json.decode(manifest)
    spec = group.get("spec")
    if not isinstance(spec, dict):
        return Admitted(manifest)
    namespace = at(group, "metadata").get("namespace", "")
    policies = indexes.get(Policies)
    cost.check_policies(spec, namespace, policies)

    notes = AdmissionNotes()
    own_preemption_policy = spec.get("preemptionPolicy")
    PriorityPlugin(policies, notes).apply(spec)
    if spec.get("preemptionPolicy") != "Never":
        # Undo any other policy that came from the class. All groups of a tree must have the same policy, and the
        # cluster may have stored the tree's other groups without the default one.
        spec["preemptionPolicy"] = own_preemption_policy

    refusal = notes.refusals[0] if notes.refusals else ""
    admitted = Admitted(msgspec.json.encode(group), refusal, tuple(notes.caveats))
    claim_admission = claims.ClaimAdmission(related, indexes, namespace)
    return admitted.with_parts(claim_admission.admit_templates(spec))


def admit_related(resource: str, manifest: bytes, related: Mapping[RelatedKey, Related], indexes: Indexes) -> Admitted:
    """Admit a claim, or give a Namespace the label with its name."""
    content = msgspec.json.decode(manifest)
    if resource in CLAIM_KINDS:
        namespace = content["metadata"]["namespace"]
        cost.check_policies({}, namespace, indexes.get(Policies))
        return claims.ClaimAdmission(related, indexes, namespace).admit(resource, content)
    if resource == Namespace.kind:
        fill_missing(content, ("metadata", "labels"), {"kubernetes.io/metadata.name": content["metadata"]["name"]})
    return Admitted(msgspec.json.encode(content))
