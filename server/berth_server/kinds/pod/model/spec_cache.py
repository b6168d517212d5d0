"""Finds the `PodNeeds` of a Pod, and parses as little as possible to do so.

Thousands of Pods come from a few templates, and parsing each of them would slow down the start. Two caches avoid that:

1. The key of the first is the Pod without what differs between the Pods of a template, such as the nodeName. That rest
   is a `PodManifest`, encoded as JSON.
2. The Pods of a DaemonSet still differ in their required node affinity, and those of a StatefulSet in their claims. For
   such *siblings* only that part is parsed. The second cache has what they have in common.
"""

import json
from dataclasses import replace
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec
from msgspec import structs

from berth_server.kinds.pod.model import points
from berth_server.kinds.pod.model.node_selectors import compile_node_selector
from berth_server.kinds.pod.model.objects import PodSpec, PodStatus, Volume
from berth_server.kinds.pod.model.pod_selectors import PodMeta
from berth_server.kinds.pod.model.spec import (
    PodNeeds,
)
from berth_server.kinds.pod.model.spec_parser import (
    INVALID_SPEC,
    PodManifest,
    claims_of_volumes,
    parse_manifest,
    points_by_field,
)
from berth_server.kinds.pod.model.untyped import REQUIRED_TERMS
from berth_server.objects.faults import Faults
from berth_server.objects.json_values import at

_MAX_CACHED_BYTES: Final = 8 * 1024
"""A larger manifest is parsed each time, which bounds the memory of the caches."""
_MAX_INTEGER_DIGITS: Final = 20


_manifest_decoder: Final = msgspec.json.Decoder(PodManifest)


def parse_pod(spec: PodSpec, metadata: PodMeta, status: PodStatus | None = None) -> PodNeeds:
    """Parse a Pod. `status` provides the resources that a bound Pod holds. Never raises, for any JSON."""
    manifest_json = msgspec.json.encode(_manifest_of(spec, metadata, status))
    try:
        if len(manifest_json) <= _MAX_CACHED_BYTES:
            return _parse_with_cache(manifest_json)
        return _intern(parse_manifest(_manifest_decoder.decode(manifest_json)))
    except (msgspec.DecodeError, UnicodeError) as error:
        # The watch leaves large fields as raw JSON, so an error in them, such as a number out of range, shows only now.
        return _parse_undecodable(manifest_json, error)


def _manifest_of(spec: PodSpec, metadata: PodMeta, status: PodStatus | None) -> PodManifest:
    """Return the Pod without what differs between the Pods of a template, unless the parser needs it."""
    volumes = [volume for volume in spec.volumes or () if volume.affects_placement]
    has_ephemeral_volume = bool(volumes) and any(volume.ephemeral is not None for volume in volumes)

    # Labels stay out of the key if possible. A binding adds the Node's topology labels, so the Pod would be parsed
    # a second time. Only matchLabelKeys and mismatchLabelKeys read the labels, and this search finds both words.
    terms_json = msgspec.json.encode((spec.affinity, spec.topology_spread_constraints))
    reads_labels = b"matchLabelKeys" in terms_json
    labels = metadata.labels if reads_labels else None

    # A pending Pod holds nothing. Any resources in its status are left from a binding that failed.
    granted_resources = None
    if status is not None and spec.node_name:
        granted_resources = status.with_only_resources()

    return PodManifest(
        spec=structs.replace(spec, node_name=None, scheduling_group=None, volumes=volumes),
        kubelet=granted_resources,
        namespace=metadata.namespace,
        name=metadata.name if has_ephemeral_volume else "",
        labels=labels or {},
        controller=metadata.controller_for_default_spread(),
    )


@lru_cache(maxsize=8192)  # each Pod of a DaemonSet has its own entry, and is seen again once it is bound
def _parse_with_cache(manifest_json: bytes) -> PodNeeds:
    manifest = _manifest_decoder.decode(manifest_json)
    sibling_needs = _parse_as_sibling(manifest)
    if sibling_needs is not None:
        return sibling_needs  # not interned, because no other Pod has the same Node or claims
    return _intern(parse_manifest(manifest))


@lru_cache(maxsize=4096)
def _intern(needs: PodNeeds) -> PodNeeds:
    """Return an equal value if one is cached, so that different manifests with equal requirements share one object."""
    return needs


def _parse_as_sibling(manifest: PodManifest) -> PodNeeds | None:
    """Parse only the Node of a DaemonSet's Pod, or the claims of a StatefulSet's, and take the rest from the cache.

    Return None if the Pod must be parsed whole: it has neither part, has an error, or may cost too much to evaluate.
    """
    spec = manifest.spec
    volumes = spec.volumes or []
    node_affinity = at(spec.affinity, "nodeAffinity")
    required_nodes = node_affinity.get(REQUIRED_TERMS)
    claims = claims_of_volumes(manifest, volumes)
    if required_nodes is None and not claims:
        return None

    # Take out what is the Pod's own, and look up the rest.
    common_spec = structs.replace(spec, volumes=list(map(_with_fixed_claim_name, volumes)))
    if required_nodes is not None:
        common_node_affinity = node_affinity | {REQUIRED_TERMS: None}
        common_spec = structs.replace(common_spec, affinity=spec.affinity | {"nodeAffinity": common_node_affinity})
    common_manifest = structs.replace(manifest, spec=common_spec, name="")
    common = _parse_common_part(msgspec.json.encode(common_manifest))

    # Put back what is the Pod's own.
    faults = Faults()
    ephemeral_volumes = [volume for volume in volumes if volume.ephemeral is not None]
    needs = replace(
        common.needs,
        nodes=compile_node_selector(required_nodes, "", faults),
        claims=claims,
        ephemeral=claims_of_volumes(manifest, ephemeral_volumes),
    )
    if needs.fault or faults.first():
        return None  # only the whole parse knows which error comes first

    # A Pod whose constraints cost too many points must get a fault, which only the whole parse gives it.
    # This is an upper bound: it may count a claim twice, and adds 1 for rounding. The whole parse counts exactly.
    own_points = points.selector_points("", required_nodes) + points.CLAIM * len(claims) + 1
    if common.points + own_points > points.MAX_STORED_POINTS:
        return None
    return needs


def _with_fixed_claim_name(volume: Volume) -> Volume:
    """Give a volume's claim a fixed name, so that siblings have equal volumes."""
    claim = at(volume.persistent_volume_claim)
    if not claim.get("claimName"):
        return volume
    return structs.replace(volume, persistent_volume_claim=claim | {"claimName": "any"})


class _CommonPart(NamedTuple):
    """What siblings have in common."""

    needs: PodNeeds
    points: int
    """What its constraints cost to evaluate. See the module `points`."""


@lru_cache(maxsize=1024)
def _parse_common_part(manifest_json: bytes) -> _CommonPart:
    manifest = _manifest_decoder.decode(manifest_json)
    needs = parse_manifest(manifest)
    total_points = sum(points_by_field(manifest.spec, needs).values())
    return _CommonPart(needs, total_points)


def _parse_undecodable(manifest_json: bytes, error: Exception) -> PodNeeds:
    """Parse what can be read, so that a bound Pod still holds its other requests. `error` becomes the Pod's fault."""
    faults = Faults()
    faults.invalid(INVALID_SPEC, "spec", str(error))

    # Numbers that may be out of range are decoded as text.
    fields = json.loads(manifest_json.decode(errors="replace"), parse_float=str, parse_int=_integer_unless_huge)
    needs = parse_manifest(msgspec.convert(fields, PodManifest))
    return replace(needs, fault=faults.first())


def _integer_unless_huge(digits: str) -> int | str:
    return digits if len(digits) > _MAX_INTEGER_DIGITS else int(digits)
