"""Predicts the admission of PersistentVolumeClaims and ResourceClaims: defaults, validation, LimitRanges and quotas.

A claim comes as a manifest of its own, or from a template in a Pod. Either can keep a workload from starting. For
example, each Pod of a StatefulSet gets a claim of 100Gi, and a quota allows 250Gi of `requests.storage`.

A claim's *usage* is what it counts against quotas, by key of `spec.hard`. A `Charge` is the usage for one key of one
quota. A `RelatedIndex` is a class that the state keeps up to date, by calling `apply` for each change of its `KINDS`.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, ClassVar, Final

import msgspec

from berth_server.kinds.pod.devices.objects import DeviceClaim, ExactRequest
from berth_server.kinds.pod.devices.stored import ResourceClaim, ResourceClaimTemplate, StoredClaim
from berth_server.kinds.pod.model.objects import POD, PersistentVolumeClaim
from berth_server.kinds.pod.simulation.admission import limits, quotas
from berth_server.kinds.pod.simulation.admission.policies import JSON, LimitRange, Policies, ResourceQuota
from berth_server.kinds.pod.simulation.admission.values import entries, fill, parsed
from berth_server.kinds.pod.volumes.facts import CLAIM, UNSUBMITTED, ClaimFacts, ClassFacts, default_class
from berth_server.kinds.pod.volumes.objects import StorageClass
from berth_server.kinds.pod.volumes.translation import claim_facts
from berth_server.objects.admission import APPLIED, Admitted, Charge
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.template import at
from berth_server.state.indexes import Indexes

KINDS: Final = (CLAIM, ResourceClaim.kind)
_STORAGE: Final = "requests.storage"
_ALL_DEVICES: Final = 32
"""What a quota counts for the allocation mode All: the most devices that a claim can get."""


class _DefaultClasses:
    """The StorageClasses that are marked as the default. A `RelatedIndex`."""

    KINDS: ClassVar[frozenset[str]] = frozenset({StorageClass.kind})

    def __init__(self) -> None:
        self._marked: dict[str, ClassFacts] = {}
        self.name = ""
        """The class that a claim without one gets."""

    def apply(self, before: Related | None, after: Related | None) -> None:
        if before is not None and self._marked.pop(before.name, None) is not None:
            self.name = default_class(self._marked)
        if after is not None and after.value.is_default:
            self._marked[after.name] = after.value
            self.name = default_class({name: self._marked[name] for name in (self.name, after.name) if name})


class _ClaimUsage:
    """What the claims of the cluster count against quotas. A `RelatedIndex`."""

    KINDS: ClassVar[frozenset[str]] = frozenset(KINDS)

    def __init__(self) -> None:
        self.totals: dict[str, dict[str, Counter[str]]] = {}
        """By namespace, VolumeAttributesClass, and key of a quota's `spec.hard`."""

    def apply(self, before: Related | None, after: Related | None) -> None:
        for claim, is_added in ((before, False), (after, True)):
            if claim is None or claim.uid.startswith(APPLIED):  # one that a simulation added is not the cluster's
                continue
            by_class = self.totals.setdefault(claim.namespace, {})
            total = by_class.setdefault(_attributes_class(claim), Counter())
            if is_added:
                total += _usage(claim)
            else:
                total -= _usage(claim)
            if not any(by_class.values()):
                del self.totals[claim.namespace]


class ClaimAdmission:
    """Admits the claims of one namespace. A malformed manifest passes unchecked, because decoding reports it later."""

    def __init__(self, related: Mapping[RelatedKey, Related], indexes: Indexes, namespace: str) -> None:
        self._related = related
        self._indexes = indexes
        self._policies = indexes.get(Policies)
        self._namespace = namespace

    def admit(self, kind: str, claim: JSON) -> Admitted:
        """Admit the manifest of a claim. If the claim exists already, only the growth of its storage is charged."""
        refusals: list[str] = []
        if kind == CLAIM:
            self._set_defaults(claim)
        manifest = msgspec.json.encode(claim)
        try:
            if kind == CLAIM:
                facts = claim_facts(msgspec.json.decode(manifest, type=PersistentVolumeClaim))
                usage = _of_volume(facts)
                attributes_class = facts.request.attributes_class
                refusals += self._violations(at(claim, "spec"))
            else:
                decoded = msgspec.json.decode(manifest, type=ResourceClaim)
                usage = _of_devices(decoded.spec.devices.current(translate=decoded.may_be_v1beta1))
                attributes_class = ""
        except msgspec.ValidationError:
            return Admitted(manifest)
        before = self._related.get((POD, kind, self._namespace, claim["metadata"]["name"]))
        if before is not None:
            usage_before = _usage(before)
            growth = usage[_STORAGE] - usage_before[_STORAGE]
            if not usage_before or growth <= 0:
                return Admitted(manifest)
            # The class of a claim cannot change, whatever the default is now.
            usage = Counter({key: growth for key in usage_before if key.endswith(_STORAGE)})
        return Admitted(manifest, next(iter(refusals), ""), charges=tuple(self._charges(usage, attributes_class)))

    def of_templates(self, spec: JSON) -> Iterator[Admitted]:
        """Admit the claims that controllers would create for the spec of a Pod or a PodGroup."""
        for volume in entries(spec.get("volumes")):
            # This field is Berth's own. It holds the claim's template, such as a StatefulSet's volumeClaimTemplate.
            if template := at(volume, "persistentVolumeClaim", "template"):
                claim = {"metadata": at(template, "metadata") | {"name": ""}, "spec": dict(at(template, "spec"))}
                yield self.admit(CLAIM, claim).of_part(f"the claim of volume {volume.get('name')}")
        for entry in entries(spec.get("resourceClaims")):
            key = POD, ResourceClaimTemplate.kind, self._namespace, str(entry.get("resourceClaimTemplateName"))
            if key in self._related:
                devices = msgspec.json.decode(self._related[key].value.json, type=DeviceClaim)
                charges = (
                    replace(charge, entry=str(entry.get("name"))) for charge in self._charges(_of_devices(devices))
                )
                yield Admitted(b"", charges=tuple(charges))

    def _set_defaults(self, claim: JSON) -> None:
        """Give a PersistentVolumeClaim the default StorageClass, and mark it as one that no controller has seen."""
        claim["metadata"]["annotations"] = at(claim, "metadata", "annotations") | {UNSUBMITTED: ""}
        if default := self._indexes.get(_DefaultClasses).name:
            fill(claim, ("spec",), {"storageClassName": default})

    def _violations(self, spec: JSON) -> Iterator[str]:
        """Yield the reasons for which the API server would refuse a PersistentVolumeClaim with this spec."""
        requests = parsed(at(spec, "resources", "requests"))
        modes = spec.get("accessModes")
        if not requests.get("storage"):
            yield "resources.requests.storage must be a size above 0, such as 1Gi"
        if not modes:
            yield "accessModes must have a mode, such as ReadWriteOnce"
        elif (
            isinstance(modes, list)
            and "ReadWriteOncePod" in modes
            and any(mode != "ReadWriteOncePod" for mode in modes)
        ):
            yield "ReadWriteOncePod must be the only access mode"
        yield from limits.claim_violations(requests, self._policies.of(LimitRange, self._namespace))

    def _charges(self, usage: Counter[str], attributes_class: str = "") -> Iterator[Charge]:
        """Yield a charge for each limit that `usage` counts against, in the quotas whose scopes cover the claim."""
        for name, quota in self._policies.of(ResourceQuota, self._namespace).items():
            if not quotas.covers_claim(quota, attributes_class):
                continue
            for limit, hard in parsed(at(quota, "spec", "hard")).items():
                if usage[limit]:
                    used: Any = parsed(at(quota, "status", "used")).get(limit)
                    used = self._used(limit, quota) if used is None else used
                    yield Charge(f"{self._namespace}/{name}", limit, POD, limit, usage[limit], hard, used)

    def _used(self, limit: str, quota: JSON) -> int:
        """Sum the claims of the cluster, for a quota that has no status yet."""
        by_class = self._indexes.get(_ClaimUsage).totals.get(self._namespace, {})
        return sum(usage[limit] for name, usage in by_class.items() if quotas.covers_claim(quota, name))


def _attributes_class(claim: Related) -> str:
    return claim.value.request.attributes_class if isinstance(claim.value, ClaimFacts) else ""


def _usage(claim: Related) -> Counter[str]:
    """Return the usage of a stored claim of either kind."""
    if claim.kind == ResourceClaim.kind:
        return _of_devices(msgspec.json.decode(claim.value.json, type=StoredClaim).devices)
    # A dump of format 1 has only the name of the claim's volume.
    return _of_volume(claim.value) if isinstance(claim.value, ClaimFacts) else Counter()


def _of_volume(claim: ClaimFacts) -> Counter[str]:
    """Return the usage of a PersistentVolumeClaim. It counts in the namespace's total, and in that of its class."""
    usage = Counter({"count/persistentvolumeclaims": 1})
    for prefix in ("", f"{claim.storage_class}.storageclass.storage.k8s.io/"):
        usage.update({f"{prefix}persistentvolumeclaims": 1, f"{prefix}requests.storage": claim.request.size})
    return usage


def _of_devices(claim: DeviceClaim) -> Counter[str]:
    """Return the usage of a ResourceClaim. If a request has alternatives, the largest of each DeviceClass counts."""
    usage = Counter({"count/resourceclaims.resource.k8s.io": 1})
    for request in claim.requests or ():
        largest = Counter[str]()
        for option in [request.exactly] if request.exactly else request.first_available or ():
            largest |= Counter({f"{option.device_class_name}.deviceclass.resource.k8s.io/devices": _count(option)})
        usage += largest
    return usage


def _count(request: ExactRequest) -> int:
    return _ALL_DEVICES if request.allocation_mode == "All" else request.count or 1
