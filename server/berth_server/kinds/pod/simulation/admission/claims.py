"""Predicts what the API server's admission would do with a claim for a volume or for devices.

A claim comes as a manifest of its own, or from a template in a Pod. Either can keep a workload from starting. For
example, each Pod of a StatefulSet gets a claim of 100Gi, and a quota allows 250Gi of `requests.storage`.

A claim's *usage* is a Counter whose keys are those of a quota's `spec.hard`. For example, a claim of 100Gi counts 1
against `persistentvolumeclaims`, and 100Gi against `requests.storage`. A `Charge` is that amount for one key of one
quota.

A quota *covers* a claim if its scopes select the claim. If a quota has no status yet, `ClusterClaimUsage` supplies what
is used so far.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, ClassVar, Final, NamedTuple

import msgspec

from berth_server.kinds.pod.devices.objects import DeviceClaim, ExactRequest
from berth_server.kinds.pod.devices.stored import ResourceClaim, ResourceClaimTemplate, StoredClaim
from berth_server.kinds.pod.model.objects import PersistentVolumeClaim
from berth_server.kinds.pod.model.requests import Amount
from berth_server.kinds.pod.simulation.admission import limits, quotas
from berth_server.kinds.pod.simulation.admission.policies import JSON, LimitRange, Policies, ResourceQuota
from berth_server.kinds.pod.simulation.admission.values import fill_missing, parse_quantities
from berth_server.kinds.pod.volumes.facts import CLAIM, UNSUBMITTED, ClaimFacts, ClassFacts, default_class
from berth_server.kinds.pod.volumes.objects import StorageClass
from berth_server.kinds.pod.volumes.translation import claim_facts
from berth_server.objects.admission import APPLIED, Admitted, Charge
from berth_server.objects.candidate import POD
from berth_server.objects.json_values import at, objects_in_list
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.indexes import Indexes

STORAGE_KEY: Final = "requests.storage"


class _CheckedClaim(NamedTuple):
    """What admission has read from the manifest of a claim."""

    usage: Counter[str]
    attributes_class: str = ""
    """The VolumeAttributesClass, which decides whether a quota with scopes covers the claim."""
    refusal: str = ""
    """The first reason why the API server would refuse the claim, if there is one."""


class ClaimAdmission:
    """Admits the claims of one namespace. A malformed manifest passes unchecked, because decoding reports it later."""

    def __init__(self, related: Mapping[RelatedKey, Related], indexes: Indexes, namespace: str) -> None:
        self._related = related
        self._indexes = indexes
        self._policies = indexes.get(Policies)
        self._namespace = namespace

    def admit(self, kind: str, claim: JSON) -> Admitted:
        """Admit the manifest of a claim. If the claim exists already, only the growth of its storage is charged."""
        if kind == CLAIM:
            self._set_defaults(claim)
        manifest = msgspec.json.encode(claim)
        try:
            checked = self._check_volume_claim(manifest, claim) if kind == CLAIM else _check_device_claim(manifest)
        except msgspec.ValidationError:
            return Admitted(manifest)

        existing = self._related.get((POD, kind, self._namespace, claim["metadata"]["name"]))
        charged_usage = checked.usage if existing is None else _storage_growth(existing, checked.usage)
        if not charged_usage:
            return Admitted(manifest)
        charges = tuple(self._charges(charged_usage, checked.attributes_class))
        return Admitted(manifest, checked.refusal, charges=charges)

    def admit_templates(self, spec: JSON) -> Iterator[Admitted]:
        """Admit the claims that controllers would create for the spec of a Pod or a PodGroup."""
        yield from self._admit_volume_templates(spec)
        yield from self._admit_device_templates(spec)

    def _admit_volume_templates(self, spec: JSON) -> Iterator[Admitted]:
        for volume in objects_in_list(spec.get("volumes")):
            # This field is Berth's own. It holds the claim's template, such as a StatefulSet's volumeClaimTemplate.
            template = at(volume, "persistentVolumeClaim", "template")
            if not template:
                continue
            # No existing claim has an empty name, so `admit` charges this one in full.
            claim = {"metadata": at(template, "metadata") | {"name": ""}, "spec": dict(at(template, "spec"))}
            yield self.admit(CLAIM, claim).of_part(f"the claim of volume {volume.get('name')}")

    def _admit_device_templates(self, spec: JSON) -> Iterator[Admitted]:
        for entry in objects_in_list(spec.get("resourceClaims")):
            template_name = str(entry.get("resourceClaimTemplateName"))
            template = self._related.get((POD, ResourceClaimTemplate.kind, self._namespace, template_name))
            if template is None:
                continue
            usage = usage_of_device_claim(msgspec.json.decode(template.value.json, type=DeviceClaim))
            entry_name = str(entry.get("name"))
            charges = tuple(replace(charge, entry=entry_name) for charge in self._charges(usage))
            yield Admitted(manifest=b"", charges=charges)  # only the charges are added to those of the Pod or group

    def _set_defaults(self, claim: JSON) -> None:
        """Give a PersistentVolumeClaim the default StorageClass, and mark it as one that no controller has seen."""
        claim["metadata"]["annotations"] = at(claim, "metadata", "annotations") | {UNSUBMITTED: ""}
        default = self._indexes.get(_DefaultClasses).name
        if default:
            fill_missing(claim, ("spec",), {"storageClassName": default})

    def _check_volume_claim(self, manifest: bytes, claim: JSON) -> _CheckedClaim:
        facts = claim_facts(msgspec.json.decode(manifest, type=PersistentVolumeClaim))
        refusal = next(self._violations(at(claim, "spec")), "")
        return _CheckedClaim(usage_of_volume_claim(facts), facts.request.attributes_class, refusal)

    def _violations(self, spec: JSON) -> Iterator[str]:
        """Yield the reasons for which the API server would refuse a PersistentVolumeClaim with this spec."""
        requests = parse_quantities(at(spec, "resources", "requests"))
        modes = spec.get("accessModes")
        if not requests.get("storage"):
            yield "resources.requests.storage must be a size above 0, such as 1Gi"
        if not modes:
            yield "accessModes must have a mode, such as ReadWriteOnce"
        elif _mixes_read_write_once_pod(modes):
            yield "ReadWriteOncePod must be the only access mode"
        yield from limits.claim_violations(requests, self._policies.of(LimitRange, self._namespace))

    def _charges(self, usage: Counter[str], attributes_class: str = "") -> Iterator[Charge]:
        """Yield a charge for each limit that `usage` counts against, in the quotas whose scopes cover the claim."""
        for name, quota in self._policies.of(ResourceQuota, self._namespace).items():
            if not quotas.covers_claim(quota, attributes_class):
                continue
            for key, hard in parse_quantities(at(quota, "spec", "hard")).items():
                if usage[key]:
                    used = self._used_so_far(quota, key)
                    yield Charge(
                        quota=f"{self._namespace}/{name}",
                        limit=key,
                        kind=POD,
                        resource=key,
                        amount=usage[key],
                        hard=hard,
                        used=used,
                    )

    def _used_so_far(self, quota: JSON, key: str) -> Amount:
        """Return the usage in the quota's status. If it has no status yet, sum the claims of the cluster."""
        used = parse_quantities(at(quota, "status", "used")).get(key)
        if used is not None:
            return used
        usage_by_class = self._indexes.get(ClusterClaimUsage).totals.get(self._namespace, {})
        return sum(usage[key] for name, usage in usage_by_class.items() if quotas.covers_claim(quota, name))


def _check_device_claim(manifest: bytes) -> _CheckedClaim:
    claim = msgspec.json.decode(manifest, type=ResourceClaim)
    devices = claim.spec.devices.current(translate=claim.may_be_v1beta1)
    return _CheckedClaim(usage_of_device_claim(devices))


def _mixes_read_write_once_pod(modes: Any) -> bool:
    if not isinstance(modes, list) or "ReadWriteOncePod" not in modes:
        return False
    return any(mode != "ReadWriteOncePod" for mode in modes)


def _storage_growth(existing: Related, new_usage: Counter[str]) -> Counter[str]:
    """Return the usage that a manifest adds to an existing claim. It is empty unless the storage grows."""
    old_usage = usage_of_stored_claim(existing)
    growth = new_usage[STORAGE_KEY] - old_usage[STORAGE_KEY]
    if growth <= 0:
        return Counter()
    # The keys come from the existing claim, because its class cannot change, whatever the default is now.
    return Counter({key: growth for key in old_usage if key.endswith(STORAGE_KEY)})


class _DefaultClasses:
    """The StorageClasses that are marked as the default. It is a `RelatedIndex`, which the state keeps current."""

    KINDS: ClassVar[frozenset[str]] = frozenset({StorageClass.kind})

    def __init__(self) -> None:
        self._marked: dict[str, ClassFacts] = {}
        self.name = ""
        """The class that a claim without one gets."""

    def apply(self, before: Related | None, after: Related | None) -> None:
        if before is not None and before.name in self._marked:
            del self._marked[before.name]
            self.name = default_class(self._marked)

        if after is not None and after.value.is_default:
            self._marked[after.name] = after.value
            # Only the new class can displace the current default, so the others need not be compared.
            contenders = {name: self._marked[name] for name in (self.name, after.name) if name}
            self.name = default_class(contenders)


# --- what a claim counts against quotas ---------------------------------------------------------------------------

CLAIM_KINDS: Final = (CLAIM, ResourceClaim.kind)
_ALL_DEVICES: Final = 32
"""What a quota counts for the allocation mode All: the most devices that a claim can get."""


def usage_of_stored_claim(claim: Related) -> Counter[str]:
    """Return the usage of a claim of either kind that the state has."""
    if claim.kind == ResourceClaim.kind:
        stored = msgspec.json.decode(claim.value.json, type=StoredClaim)
        return usage_of_device_claim(stored.devices)
    return usage_of_volume_claim(claim.value)


def usage_of_volume_claim(claim: ClaimFacts) -> Counter[str]:
    """Return the usage of a PersistentVolumeClaim. It counts in the namespace's total, and in that of its class."""
    size = claim.request.size
    class_prefix = f"{claim.storage_class}.storageclass.storage.k8s.io/"
    return Counter(
        {
            "count/persistentvolumeclaims": 1,
            "persistentvolumeclaims": 1,
            STORAGE_KEY: size,
            f"{class_prefix}persistentvolumeclaims": 1,
            f"{class_prefix}{STORAGE_KEY}": size,
        }
    )


def usage_of_device_claim(claim: DeviceClaim) -> Counter[str]:
    """Return the usage of a ResourceClaim."""
    usage = Counter({"count/resourceclaims.resource.k8s.io": 1})
    for request in claim.requests or ():
        alternatives = [request.exactly] if request.exactly else request.first_available
        usage += _usage_of_alternatives(alternatives or ())
    return usage


def _usage_of_alternatives(alternatives: Sequence[ExactRequest]) -> Counter[str]:
    """Return the usage of one request. Of its alternatives, the largest of each DeviceClass counts."""
    largest = Counter[str]()
    for alternative in alternatives:
        key = f"{alternative.device_class_name}.deviceclass.resource.k8s.io/devices"
        largest[key] = max(largest[key], _device_count(alternative))
    return largest


def _device_count(request: ExactRequest) -> int:
    if request.allocation_mode == "All":
        return _ALL_DEVICES
    return request.count or 1


class ClusterClaimUsage:
    """The total usage of the cluster's claims. It is a `RelatedIndex`: the state calls `apply` for each change."""

    KINDS: ClassVar[frozenset[str]] = frozenset(CLAIM_KINDS)

    def __init__(self) -> None:
        self.totals: dict[str, dict[str, Counter[str]]] = {}
        """The usage by namespace, and then by VolumeAttributesClass."""

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition, update or removal of one claim."""
        if before is not None:
            self._update_total(before, is_added=False)
        if after is not None:
            self._update_total(after, is_added=True)

    def _update_total(self, claim: Related, *, is_added: bool) -> None:
        if claim.uid.startswith(APPLIED):
            return  # a claim that a simulation has added is not the cluster's

        by_class = self.totals.setdefault(claim.namespace, {})
        total = by_class.setdefault(_attributes_class(claim), Counter())
        # On a Counter, these operators work in place, and drop the keys that reach 0.
        if is_added:
            total += usage_of_stored_claim(claim)
        else:
            total -= usage_of_stored_claim(claim)
        if not any(by_class.values()):
            del self.totals[claim.namespace]


def _attributes_class(claim: Related) -> str:
    """Return the claim's VolumeAttributesClass, or "" if it has none."""
    return claim.value.request.attributes_class if isinstance(claim.value, ClaimFacts) else ""
