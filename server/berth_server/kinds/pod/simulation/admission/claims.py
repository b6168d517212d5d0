"""Predicts the admission of PersistentVolumeClaims and ResourceClaims: defaults, validation, LimitRanges and quotas.

A claim comes as a manifest of its own, or from a template in a Pod. Either can keep a workload from starting. For
example, each Pod of a StatefulSet gets a claim of 100Gi, and a quota allows 250Gi of `requests.storage`.

`claim_usage` computes what a claim counts against each key of a quota's `spec.hard`. A `Charge` is that amount for one
key of one quota.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, ClassVar, NamedTuple

import msgspec

from berth_server.kinds.pod.devices.objects import DeviceClaim
from berth_server.kinds.pod.devices.stored import ResourceClaim, ResourceClaimTemplate
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.requests import Amount
from berth_server.kinds.pod.model.volume_objects import PersistentVolumeClaim
from berth_server.kinds.pod.simulation.admission import limits, quotas
from berth_server.kinds.pod.simulation.admission.claim_usage import (
    STORAGE_KEY,
    ClusterClaimUsage,
    usage_of_device_claim,
    usage_of_stored_claim,
    usage_of_volume_claim,
)
from berth_server.kinds.pod.simulation.admission.policies import JSON, LimitRange, Policies, ResourceQuota
from berth_server.kinds.pod.simulation.admission.values import fill_missing, objects_in_list, parse_quantities
from berth_server.kinds.pod.volumes.facts import CLAIM, UNSUBMITTED, ClassFacts, default_class
from berth_server.kinds.pod.volumes.objects import StorageClass
from berth_server.kinds.pod.volumes.translation import claim_facts
from berth_server.objects.admission import Admitted, Charge
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.template import at
from berth_server.state.indexes import Indexes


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
