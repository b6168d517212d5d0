"""Runs the API server's defaults and admission plugins on the manifest of a Pod, in the API server's order."""

from collections.abc import Mapping

import msgspec

from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.simulation.admission import defaults, limits, quotas
from berth_server.kinds.pod.simulation.admission.policies import (
    JSON,
    LimitRange,
    Policies,
    PolicyResource,
    PriorityClass,
    ResourceQuota,
    RuntimeClass,
)
from berth_server.kinds.pod.simulation.admission.values import at, entries, fill
from berth_server.objects.admission import Admitted, MissingObject
from berth_server.objects.priority_classes import SYSTEM_CLASSES, PriorityClasses
from berth_server.objects.related import FORBIDDEN, Related, RelatedKey


def admit(manifest: bytes, related: Mapping[RelatedKey, Related]) -> Admitted:
    """Predict what the API server would do with the manifest of a Pod."""
    pod = msgspec.json.decode(manifest)
    if not isinstance(pod.get("spec"), dict):
        return Admitted(manifest)
    chain = _Chain(pod["spec"], related)
    spec, namespace = pod["spec"], at(pod, "metadata").get("namespace", "")
    ranges = chain.policies(LimitRange, namespace)
    defaults.default_containers(spec)
    limits.apply_defaults(spec, ranges)
    chain.set_priority()
    defaults.default_tolerations(spec)
    chain.set_runtime()
    defaults.default_pod_resources(spec)
    covering = quotas.covering(spec, chain.policies(ResourceQuota, namespace))
    refusals = [*chain.refusals, *limits.violations(spec, ranges), *quotas.violations(spec, covering)]
    charges = tuple(quotas.charges(spec, namespace, covering))
    return Admitted(msgspec.json.encode(pod), next(iter(refusals), ""), tuple(chain.caveats), charges)


def admit_group(manifest: bytes, related: Mapping[RelatedKey, Related]) -> Admitted:
    """Give a PodGroup or CompositePodGroup the priority of its PriorityClass."""
    group = msgspec.json.decode(manifest)
    if not isinstance(group.get("spec"), dict):
        return Admitted(manifest)
    resolved = dict(group["spec"])
    chain = _Chain(resolved, related)
    chain.set_priority()
    if resolved.get("preemptionPolicy") != "Never":
        # The cluster may not store the default policy on groups, and all groups of a tree must agree.
        resolved["preemptionPolicy"] = group["spec"].get("preemptionPolicy")
    data = msgspec.json.encode(group | {"spec": resolved})
    return Admitted(data, next(iter(chain.refusals), ""), tuple(chain.caveats))


class _Chain:
    """The plugins that look up a class by name, and the refusals and caveats that they find."""

    def __init__(self, spec: JSON, related: Mapping[RelatedKey, Related]) -> None:
        self.refusals: list[str] = []
        self.caveats: list[str] = []
        self._spec = spec
        self._related = related
        self._policies = Policies(related.values())

    def policies(self, struct: type[PolicyResource], namespace: str) -> Mapping[str, JSON]:
        if (POD, FORBIDDEN, "", struct.kind) in self._related:
            self.caveats.append(f"{struct.kind} (cannot list {struct.kind.lower()}s)")
        return self._policies.of(struct, namespace)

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
        spec, name = self._spec, self._spec.get("runtimeClassName")
        if not name or not isinstance(name, str):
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
        fill(spec, ("overhead",), at(classes[name], "overhead", "podFixed"))
        defaults.add_tolerations(spec, entries(scheduling.get("tolerations")))

    def _missing(self, struct: type[PolicyResource], name: str, *, is_certain: bool) -> None:
        """Report a missing class. That is not certain if the cluster comes from files that leave out the kind."""
        if is_certain:
            self.refusals.append(f"{struct.kind} {name} does not exist")
        else:
            text = f"{struct.kind} {name} was not found; the API server refuses the Pod without it"
            self.caveats.append(MissingObject.of(struct.kind, text))
