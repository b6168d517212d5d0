"""Runs the API server's defaults and admission plugins on the manifest of a Pod, in the API server's order."""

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
from berth_server.kinds.pod.simulation.admission.values import at, entries, fill, parsed
from berth_server.objects.admission import Admitted, MissingObject
from berth_server.objects.priority_classes import SYSTEM_CLASSES, PriorityClasses
from berth_server.objects.related import FORBIDDEN, Related, RelatedKey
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
    """The plugins that look up a class by name, and the refusals and caveats that they find."""

    def __init__(self, spec: JSON, related: Mapping[RelatedKey, Related], indexes: Indexes) -> None:
        self.refusals: list[str] = []
        self.caveats: list[str] = []
        self._spec = spec
        self._related = related
        self._indexes = indexes
        self._policies = indexes.get(Policies)

    def policies(self, struct: type[PolicyResource], namespace: str) -> Mapping[str, JSON]:
        if (POD, FORBIDDEN, "", struct.kind) in self._related:
            self.caveats.append(f"{struct.kind} (cannot list {struct.kind.lower()}s)")
        return self._policies.of(struct, namespace)

    def claims(self, namespace: str) -> Iterator[Admitted]:
        return claims.ClaimAdmission(self._related, self._indexes, namespace).of_templates(self._spec)

    def check_priority(self) -> None:
        """A Pod may state its priority and its policy only if they are those of its class."""
        spec = self._spec
        known = self._policies.of(PriorityClass)
        classes = PriorityClasses(known)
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
        known = self._policies.of(PriorityClass)
        classes = PriorityClasses(known)
        if (name := classes.needed_by(self._spec)) is None:
            return
        if fields := classes.fields(name):
            self._spec.update(fields)
        else:
            self._missing(PriorityClass, name, is_certain=not SYSTEM_CLASSES.keys().isdisjoint(known))

    def set_runtime(self) -> None:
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
        """Report a missing class. That is not certain if the cluster comes from files that leave out the kind."""
        if is_certain:
            self.refusals.append(f"{struct.kind} {name} does not exist")
        else:
            text = f"{struct.kind} {name} was not found; the API server refuses the Pod without it"
            self.caveats.append(MissingObject.of(struct.kind, text))
