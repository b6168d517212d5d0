"""Loads a cluster from manifests, for `--cluster FILE|DIR|-`.

It loads all objects that Berth needs or fails, because a skipped one would cause wrong answers. Missing UIDs and
creation times are filled in. By default the cluster's clock is stopped at a time taken from the manifests, so that the
heartbeats of Runtime Pods do not expire. Specs are not validated here, and the store assigns the resource versions.
"""

import re
import sys
import uuid
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from typing import BinaryIO, Final

import msgspec
from msgspec import structs

from berth.manifests.faults import FileWarning, shown
from berth.manifests.quantities import RESOURCE_LISTS, doubtful_quantities
from berth_server.kube.memory.bundles import BundleReader, LoadReporter
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.unpack import JSON, ManifestObject
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.kube.scheme import Scheme
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.priority_classes import PriorityClasses
from berth_server.objects.resources import Resource, is_version
from berth_server.objects.template import TEMPLATES
from berth_server.objects.timestamps import format_time, parse_time

_UIDS: Final = uuid.uuid5(uuid.NAMESPACE_DNS, "berth.dev")
"""The UUIDv5 namespace of generated UIDs. Never change it: a file must always yield the same UIDs."""
_USUAL_TIME: Final = 20
_KINDS: Final = ("Pod", POD_GROUP, COMPOSITE_POD_GROUP)
_WITH_QUANTITIES: Final = frozenset(
    (
        "Pod",
        "Node",
        "LimitRange",
        "ResourceQuota",
        "RuntimeClass",
        "PersistentVolume",
        "PersistentVolumeClaim",
        *TEMPLATES,
    )
)
_RESOURCE_LIST: Final = re.compile(rb'"(?:%b)":\s*\{[^{}]*\}' % "|".join(RESOURCE_LISTS).encode())


class _AsOf(Frozen):
    """The cluster's current time, against which timestamps are compared. `origin` says how it was chosen.

    If `live` is true, the cluster's clock starts at this time and runs. Otherwise the clock is stopped.
    """

    instant: datetime
    origin: str
    live: bool = False


class LoadedCluster(Frozen):
    """A cluster's objects in input order, and the cluster's current time."""

    objects: list[JSON | Verbatim]
    as_of: datetime
    as_of_origin: str
    live: bool
    lacking: frozenset[str] = frozenset()
    """The kinds about which the files say nothing: they have neither an object nor an empty list of that kind."""


def load_cluster(
    source: str,
    scheme: Scheme,
    *more: str,
    as_of: str = "",
    now: datetime | None = None,
    stdin: BinaryIO | None = None,
    reporter: LoadReporter | None = None,
) -> LoadedCluster:
    """Load a file, a folder, an archive or stdin (`-`), and `more` of them. Raises ManifestError.

    `as_of` sets the cluster's current time: an RFC 3339 time or "now". If it is empty, the first of these that exists
    is used: the newest heartbeat, the newest creationTimestamp, `now`. `now` defaults to the system time, and `stdin`
    to standard input.
    """
    now = now or datetime.now(UTC)
    given = _given(as_of, now) if as_of else None
    reader = BundleReader(scheme, reporter or LoadReporter())
    stdin = stdin or getattr(sys.stdin, "buffer", None)
    files = (file for one in (source, *more) for file in reader.read(one, stdin, alone=not more))
    merged = _merged(files, scheme, reader.reporter)
    if not merged:
        raise ManifestError(f"{'stdin' if source == '-' else source}: there is no Kubernetes object in it")
    moment = given or _time_of(merged, now)
    created = format_time(moment.instant)
    objects = [_completed(one, created) for one in with_priorities(merged, reader.reporter.note)]
    _check_uids(one for one in merged if one.kind in scheme.followed)
    if warning := next(_doubtful_quantities(merged), None):
        reader.reporter.note(FileWarning(warning))
    lacking = frozenset(scheme.followed.keys() - reader.unpacker.listed - {one.kind for one in merged})
    if "Pod" in lacking:
        _warn_of_empty_nodes(merged, scheme, reader.reporter)
    return LoadedCluster(objects, moment.instant, moment.origin, moment.live, lacking)


def _warn_of_empty_nodes(objects: list[ManifestObject], scheme: Scheme, reporter: LoadReporter) -> None:
    if any(_is_real_node(one, scheme) for one in objects):
        reporter.note("the dump contains no Pods, so all Nodes seem empty: add `pods -A` to kubectl get")


def _time_of(objects: list[ManifestObject], now: datetime) -> _AsOf:
    """Return the time at which the objects were probably dumped."""
    newest = _newest(_heartbeats(objects)) or _newest(_creations(objects))
    return newest or _AsOf(now, "now, the input has no timestamp")


def _doubtful_quantities(objects: Iterable[ManifestObject]) -> Iterator[str]:
    """Check the objects that no API server has stored. Most repeat the quantities of another, and are not decoded."""
    checked: set[bytes] = set()
    for one in objects:
        if one.version or one.kind not in _WITH_QUANTITIES:
            continue
        lists = _RESOURCE_LIST.findall(
            one.raw.source if isinstance(one.raw, Verbatim) else msgspec.json.encode(one.raw)
        )
        if not checked.issuperset(lists):
            checked.update(lists)
            for path, problem in doubtful_quantities(_whole(one)):
                yield shown(f"{one.place}: {one.title}: {'.'.join(map(str, path))}: {problem}")


def _is_real_node(one: ManifestObject, scheme: Scheme) -> bool:
    node = one.resource(scheme) if one.kind == "Node" and one.version else None
    return node is not None and "kubernetes.io/os" in (node.metadata.labels or ())


# --- merging -------------------------------------------------------------------------------------------------------


def _merged(files: Iterable[list[ManifestObject]], scheme: Scheme, reporter: LoadReporter) -> list[ManifestObject]:
    """Keep one copy of each object: the one with the highest resourceVersion, or else the last one.

    Two objects of one name in one file are an error, unless their UID shows that a program listed one object twice.
    """
    merged: dict[tuple[str, str, str], ManifestObject] = {}
    differing: dict[tuple[str, str, str], None] = {}
    for file in files:
        own: dict[tuple[str, str, str], ManifestObject] = {}
        for one in file:
            key = one.kind, one.namespace, one.name
            other = own.setdefault(key, one)
            if other is not one and scheme.is_needed(one.kind) and not (one.uid and one.uid == other.uid):
                raise one.fault(f"the same object is in {other.place}")
            if (other := merged.setdefault(key, one)) is one:
                continue
            if not (is_version(one.version) and is_version(other.version) and int(one.version) < int(other.version)):
                merged[key] = one
            if not _are_alike(one, other, scheme):
                differing[key] = None
    if differing:
        kept = merged[next(iter(differing))]
        more = len(differing) - 1
        others = f" (and {more:,} more like it)" if more else ""
        reporter.note(f"{kept.title} is given in different versions{others}; using that of {kept.place}")
    return list(merged.values())


def _are_alike(one: ManifestObject, other: ManifestObject, scheme: Scheme) -> bool:
    """Whether Berth reads the same of two objects, apart from their identity."""
    if one.kind not in scheme.decoder or one.raw == other.raw:
        return True
    try:
        return _content(one, scheme) == _content(other, scheme)
    except msgspec.DecodeError:  # a number is out of range
        return False


def _content(one: ManifestObject, scheme: Scheme) -> Resource:
    # Some fields stay JSON, whose layout differs between files.
    resource = scheme.decoder.decode(one.kind, msgspec.json.encode(_whole(one), order="sorted"))
    metadata = structs.replace(resource.metadata, resource_version="", uid="", creation_timestamp=None)
    return structs.replace(resource, metadata=metadata)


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


def _heartbeats(objects: list[ManifestObject]) -> Iterator[_AsOf]:
    for one in objects:
        if one.heartbeat and (instant := parse_time(one.heartbeat)):
            yield _AsOf(instant, f"the last heartbeat of {one.title}")


def _creations(objects: list[ManifestObject]) -> Iterator[_AsOf]:
    """Yield the creation times. A deletionTimestamp is not used, because it is usually in the future."""
    # Times of the usual form, such as 2026-01-01T00:00:00Z, are ordered like their text. Only the newest is needed.
    newest = max((one.created for one in objects if len(one.created) == _USUAL_TIME), default="")
    for one in objects:
        if (one.created == newest or len(one.created) != _USUAL_TIME) and (instant := parse_time(one.created)):
            yield _AsOf(instant, f"the creation of {one.title}")


# --- completion ----------------------------------------------------------------------------------------------------


def _uid(one: ManifestObject) -> str:
    return one.uid or str(uuid.uuid5(_UIDS, f"{one.kind}/{one.namespace}/{one.name}"))


def _completed(one: ManifestObject, as_of: str) -> JSON | Verbatim:
    if one.uid and one.created:
        return one.raw
    uid = _uid(one)
    created = one.created or as_of
    if isinstance(one.raw, Verbatim):
        one.raw.uid = uid
        one.raw.created = created
        return one.raw
    return {**one.raw, "metadata": {**one.raw["metadata"], "uid": uid, "creationTimestamp": created}}


def _check_uids(objects: Iterable[ManifestObject]) -> None:
    uids: dict[str, ManifestObject] = {}
    for one in objects:
        if (other := uids.setdefault(_uid(one), one)) is not one:
            raise one.fault(f"metadata.uid {_uid(one)} is also that of {other.title} in {other.place}")


def with_priorities(found: list[ManifestObject], note: Callable[[str], None]) -> Iterator[ManifestObject]:
    """Yield the objects. One without a priority gets the priority and the policy of its class or the default class."""
    classes = PriorityClasses({one.name: _whole(one) for one in found if one.kind == "PriorityClass"})
    missing: dict[str, str] = {}
    for one in found:
        raw = _whole(one) if _may_need_class(one, classes) else {}
        spec = raw.get("spec")
        name = classes.needed_by(spec) if isinstance(spec, dict) else None
        if name is None:
            yield one
        elif fields := classes.fields(name):
            if fields.get("preemptionPolicy") != "Never":
                fields.pop("preemptionPolicy", None)  # keep the object's own policy
            yield structs.replace(one, raw=raw | {"spec": raw["spec"] | fields})
        else:
            missing.setdefault(name, one.title)
            yield one
    for name, title in missing.items():
        note(f"{title} gets priority 0: it has no spec.priority, and the files have no valid PriorityClass {name}")


def _may_need_class(one: ManifestObject, classes: PriorityClasses) -> bool:
    """Rule out most objects without decoding them. One with a resourceVersion has been admitted."""
    if one.version or one.kind not in _KINDS:
        return False
    return bool(classes.default) or not isinstance(one.raw, Verbatim) or b"priorityClassName" in bytes(one.raw.source)


def _whole(one: ManifestObject) -> JSON:
    return one.raw.whole() if isinstance(one.raw, Verbatim) else one.raw
