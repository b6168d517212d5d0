"""Loads a cluster from manifests, for `--cluster FILE|DIR|-`.

It loads all objects in order or fails, because a silently skipped manifest would cause wrong answers. Missing UIDs and
creation times are filled in. By default the cluster's clock is stopped at a time taken from the manifests, so that the
heartbeats of Runtime Pods do not expire. Specs are not validated here, and the store assigns the resource versions.
"""

import sys
import uuid
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import BinaryIO, Final

from berth_server.kube.memory.documents import ManifestError, read_documents
from berth_server.kube.memory.unpack import JSON, Found, unpack
from berth_server.kube.scheme import Scheme
from berth_server.objects.timestamps import format_time, parse_time

_UIDS: Final = uuid.uuid5(uuid.NAMESPACE_DNS, "berth.dev")
"""The UUIDv5 namespace of generated UIDs. Never change it: a file must always yield the same UIDs."""


@dataclass(frozen=True, slots=True)
class _AsOf:
    """The cluster's current time, against which timestamps are compared. `origin` says how it was chosen.

    If `live` is true, the cluster's clock starts at this time and runs. Otherwise the clock is stopped.
    """

    instant: datetime
    origin: str
    live: bool = False


@dataclass(frozen=True, slots=True)
class LoadedCluster:
    """A cluster's objects as JSON, in input order and without resource versions, and the cluster's current time."""

    objects: list[JSON]
    as_of: datetime
    as_of_origin: str
    live: bool


def load_cluster(
    source: str, scheme: Scheme, *more: str, as_of: str = "", now: datetime | None = None, stdin: BinaryIO | None = None
) -> LoadedCluster:
    """Load a file, a folder (recursively, in path order) or stdin (`-`), and `more` of them. Raises ManifestError.

    `as_of` sets the cluster's current time: an RFC 3339 time or "now". If it is empty, the first of these that exists
    is used: the newest heartbeat, the newest creationTimestamp, `now`. `now` defaults to the system time, and `stdin`
    to standard input.
    """
    now = now or datetime.now(UTC)
    given = _given(as_of, now) if as_of else None
    documents = (each for one in (source, *more) for each in read_documents(one, stdin or sys.stdin.buffer))
    found = [one for document in documents for one in unpack(document, scheme)]
    if not found:
        raise ManifestError(f"{'stdin' if source == '-' else source}: there is no Kubernetes object in it")
    told = given or _newest(_heartbeats(found, scheme)) or _newest(_creations(found))
    moment = told or _AsOf(now, "now, the input has no timestamp")
    objects = [_completed(one, moment.instant) for one in found]
    _check_unique(found, objects)
    return LoadedCluster(objects, moment.instant, moment.origin, moment.live)


# --- as of ---------------------------------------------------------------------------------------------------------


def _given(text: str, now: datetime) -> _AsOf:
    if text == "now":
        return _AsOf(now, "--as-of now", live=True)
    instant = parse_time(text)
    if instant is None:
        raise ManifestError(f"--as-of: {text!r} is neither 'now' nor an RFC 3339 time such as 2026-01-01T00:00:00Z")
    return _AsOf(instant, "--as-of")


def _newest(stamps: Iterable[_AsOf]) -> _AsOf | None:
    return max(stamps, key=lambda stamp: stamp.instant, default=None)


def _heartbeats(found: list[Found], scheme: Scheme) -> Iterator[_AsOf]:
    for one in found:
        if one.resource is not None:
            instant = parse_time(scheme.followed[one.kind].heartbeat(one.resource) or "")
            if instant is not None:
                yield _AsOf(instant, f"newest lastProbeTime, of {one.title}")


def _creations(found: list[Found]) -> Iterator[_AsOf]:
    """Yield the creation times. A deletionTimestamp is not used, because it is usually in the future."""
    for one in found:
        instant = parse_time(one.raw["metadata"].get("creationTimestamp") or "")
        if instant is not None:
            yield _AsOf(instant, f"newest creationTimestamp, of {one.title}")


# --- completion ----------------------------------------------------------------------------------------------------


def _completed(one: Found, as_of: datetime) -> JSON:
    metadata = one.raw["metadata"]
    uid = metadata.get("uid") or str(uuid.uuid5(_UIDS, f"{one.kind}/{one.namespace}/{one.name}"))
    created = metadata.get("creationTimestamp") or format_time(as_of)
    return {**one.raw, "metadata": {**metadata, "uid": uid, "creationTimestamp": created}}


def _check_unique(found: list[Found], objects: list[JSON]) -> None:
    names: dict[tuple[str, str, str], Found] = {}
    uids: dict[str, Found] = {}
    for one, raw in zip(found, objects, strict=True):
        other = names.setdefault((one.kind, one.namespace, one.name), one)
        if other is not one:
            raise one.fault(f"the same object is in {other.place}")
        uid = raw["metadata"]["uid"]
        other = uids.setdefault(uid, one)
        if other is not one:
            raise one.fault(f"metadata.uid {uid} is also that of {other.title} in {other.place}")
