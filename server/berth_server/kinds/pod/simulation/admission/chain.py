"""Runs the API server's defaults and admission plugins on the manifest of a Pod, in the API server's order.

A question about a manifest must be answered for the Pod that would be stored. For example, a RuntimeClass adds overhead
and a node selector. The result, an `Admitted`, has the changed manifest, the first reason for a refusal, and the
*charges*: what the Pod counts against each quota. The caller checks whether the quotas have enough left.
"""

import itertools
from collections.abc import Iterator, Mapping

import msgspec

from berth_server.kinds.pod.model.objects import POD, Namespace
from berth_server.kinds.pod.simulation.admission import claims, cost, defaults, limits, quotas, validation
from berth_server.kinds.pod.simulation.admission.policies import (
    JSON,
    LimitRange,
    Policies,
    PolicyResource,
    PriorityClass,
    ResourceQuota,
    RuntimeClass,
)
from berth_server.kinds.pod.simulation.admission.values import entries, fill, parsed
from berth_server.objects.admission import Admitted, MissingObject
from berth_server.objects.priority_classes import SYSTEM_CLASSES, PriorityClasses
from berth_server.objects.related import FORBIDDEN, Related, RelatedKey
from berth_server.objects.template import at
from berth_server.state.indexes import Indexes


def admit(manifest: bytes, related: Mapping[RelatedKey, Related], indexes: Indexes) -> Admitted:
    """Predict what the API server would do with the manifest of a Pod."""
    pod = msgspec.json.decode(manifest)
    if not isinstance(pod.get("spec"), dict):
        return Admitted(manifest)
    chain = _Chain(pod["spec"], related, indexes)
    spec = pod["spec"]
    namespace = at(pod, "metadata").get("namespace", "")
    cost.check_policies(spec, namespace, indexes.get(Policies))
    ranges = chain.policies(LimitRange, namespace)
    defaults.default_containers(spec)
    limits.apply_defaults(spec, ranges)
    chain.check_priority()
    chain.set_priority()
    defaults.default_tolerations(spec)
    chain.set_runtime()
    cost.check_constraints(pod)
    defaults.default_pod_resources(spec)
    covering = quotas.covering(spec, chain.policies(ResourceQuota, namespace))
    # Lazy, because only the first is reported, and there can be one for each pair of container and rule.
    refusals = itertools.chain(
        chain.refusals, validation.violations(spec), limits.violations(spec, ranges), quotas.violations(spec, covering)
    )
    charges = tuple(quotas.charges(spec, namespace, covering))
    admitted = Admitted(msgspec.json.encode(pod), next(refusals, ""), tuple(chain.caveats), charges)
    return admitted.with_parts(chain.claims(namespace))


def admit_group(manifest: bytes, related: Mapping[RelatedKey, Related], indexes: Indexes) -> Admitted:
    """Give a PodGroup or CompositePodGroup the priority of its PriorityClass."""
    group = msgspec.json.decode(manifest)
    if not isinstance(group.get("spec"), dict):
        return Admitted(manifest)
    resolved = dict(group["spec"])
    namespace = at(group, "metadata").get("namespace", "")
    cost.check_policies(resolved, namespace, indexes.get(Policies))
    chain = _Chain(resolved, related, indexes)
    chain.set_priority()
    if resolved.get("preemptionPolicy") != "Never":
        # The cluster may not store the default policy on groups, and all groups of a tree must agree.
        resolved["preemptionPolicy"] = group["spec"].get("preemptionPolicy")
    data = msgspec.json.encode(group | {"spec": resolved})
    admitted = Admitted(data, next(iter(chain.refusals), ""), tuple(chain.caveats))
    return admitted.with_parts(chain.claims(namespace))


def admit_related(resource: str, manifest: bytes, related: Mapping[RelatedKey, Related], indexes: Indexes) -> Admitted:
    """Admit a claim, or give a Namespace the label with its name."""
    content = msgspec.json.decode(manifest)
    if resource in claims.KINDS:
        namespace = content["metadata"]["namespace"]
        cost.check_policies({}, namespace, indexes.get(Policies))
        return claims.ClaimAdmission(related, indexes, namespace).admit(resource, content)
    if resource == Namespace.kind:
        fill(content, ("metadata", "labels"), {"kubernetes.io/metadata.name": content["metadata"]["name"]})
    return Admitted(msgspec.json.encode(content))


class _Chain:
    """The Priority and RuntimeClass admission plugins, which look up a class by name and change `spec` in place.

    It collects the reasons why the API server would refuse the object in `refusals`, and what Berth could not check in
    `caveats`.
    """

    def __init__(self, spec: JSON, related: Mapping[RelatedKey, Related], indexes: Indexes) -> None:
        self.refusals: list[str] = []
        self.caveats: list[str] = []
        self._spec = spec
        self._related = related
        self._indexes = indexes
        self._policies = indexes.get(Policies)

    def policies(self, struct: type[PolicyResource], namespace: str) -> Mapping[str, JSON]:
        """Return a namespace's objects of one kind by name. Adds a caveat if Berth may not list that kind."""
        if (POD, FORBIDDEN, "", struct.kind) in self._related:
            self.caveats.append(f"{struct.kind} (cannot list {struct.kind.lower()}s)")
        return self._policies.of(struct, namespace)

    def claims(self, namespace: str) -> Iterator[Admitted]:
        """Admit the claims that controllers would create from the templates in the spec."""
        return claims.ClaimAdmission(self._related, self._indexes, namespace).of_templates(self._spec)

    def check_priority(self) -> None:
        """Refuse a Pod whose class does not exist, or whose priority or preemptionPolicy is not that of its class."""
        spec = self._spec
        known = self._policies.of(PriorityClass)
        classes = PriorityClasses(known)
        # Every real cluster has the system classes. If they are absent, other classes may be unknown to Berth too.
        is_certain = not SYSTEM_CLASSES.keys().isdisjoint(known)
        name = spec.get("priorityClassName") or classes.default
        if not isinstance(name, str):
            if is_certain and (spec.get("priority") or spec.get("preemptionPolicy") == "Never"):
                self.refusals.append(
                    "the priority and preemptionPolicy come from a class; set priorityClassName instead"
                )
        elif fields := classes.fields(name):
            for field, value in ({"preemptionPolicy": "PreemptLowerPriority"} | fields).items():
                if spec.get(field) not in (None, "", value):
                    self.refusals.append(f"spec.{field} must be {value}, as in PriorityClass {name}, or absent")
        elif is_certain:
            self._missing(PriorityClass, name, is_certain=True)

    def set_priority(self) -> None:
        """Give a spec that has no priority the priority and the preemptionPolicy of its PriorityClass."""
        known = self._policies.of(PriorityClass)
        classes = PriorityClasses(known)
        if (name := classes.needed_by(self._spec)) is None:
            return
        if fields := classes.fields(name):
            self._spec.update(fields)
        else:
            self._missing(PriorityClass, name, is_certain=not SYSTEM_CLASSES.keys().isdisjoint(known))

    def set_runtime(self) -> None:
        """Add the node selector, the overhead and the tolerations of the Pod's RuntimeClass."""
        spec = self._spec
        name = self._spec.get("runtimeClassName")
        if not name or not isinstance(name, str):
            self._check_overhead({})
            return
        classes = self._policies.of(RuntimeClass)
        if name not in classes:
            self._missing(RuntimeClass, name, is_certain=bool(classes))
            return
        scheduling = at(classes[name], "scheduling")
        for key, value in at(scheduling, "nodeSelector").items():
            if at(spec, "nodeSelector").get(key, value) != value:
                self.refusals.append(f"RuntimeClass {name} needs {key}={value}, which conflicts with the nodeSelector")
        fill(spec, ("nodeSelector",), at(scheduling, "nodeSelector"))
        overhead = at(classes[name], "overhead", "podFixed")
        self._check_overhead(overhead)
        fill(spec, ("overhead",), overhead)
        defaults.add_tolerations(spec, entries(scheduling.get("tolerations")))

    def _check_overhead(self, of_class: JSON) -> None:
        if at(self._spec, "overhead") and parsed(self._spec["overhead"]) != parsed(of_class):
            self.refusals.append("spec.overhead must be that of the Pod's RuntimeClass, or absent")

    def _missing(self, struct: type[PolicyResource], name: str, *, is_certain: bool) -> None:
        """Report a class that was not found: as a refusal if `is_certain`, and otherwise as a caveat.

        A cluster that comes from files may leave out all classes of a kind, although the real cluster has them.
        """
        if is_certain:
            self.refusals.append(f"{struct.kind} {name} does not exist")
        else:
            text = f"{struct.kind} {name} was not found; the API server refuses the Pod without it"
            self.caveats.append(MissingObject.of(struct.kind, text))
