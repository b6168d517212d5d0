"""Loads a cluster from manifests, for `--cluster FILE|DIR|-`.

It loads all objects that Berth needs or fails, because a skipped object would cause wrong answers. The steps are:

1. Read the files, and keep one copy of each object.
2. Choose the cluster's current time. By default the clock is stopped at a time taken from the manifests, so that the
   heartbeats of Runtime Pods do not expire.
3. Fill in what an API server would have set: priorities, UIDs and creation times.

An object with a resourceVersion was exported from a cluster, so admission has already checked and completed it. Specs
are not validated here, and the store assigns new resource versions.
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
_USUAL_TIME_LENGTH: Final = 20
"""The length of a timestamp such as 2026-01-01T00:00:00Z."""
_WITH_PRIORITY: Final = ("Pod", POD_GROUP, COMPOSITE_POD_GROUP)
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
"""Matches a map of quantities in JSON, such as `"requests": {"cpu": "1"}`."""


class _AsOf(Frozen):
    """The cluster's current time, against which timestamps are compared. `origin` says how it was chosen.

    If `live` is true, the cluster's clock starts at this time and runs. Otherwise the clock is stopped.
    """

    instant: datetime
    origin: str
    live: bool = False


class LoadedCluster(Frozen):
    """A cluster's objects in input order, and the cluster's current time, `as_of`.

    `as_of_origin` says how that time was chosen. If `live` is true the clock runs on from there; otherwise it is
    stopped.
    """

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
    files = (file for path in (source, *more) for file in reader.read(path, stdin, alone=not more))
    merged = _merged(files, scheme, reader.reporter)
    if not merged:
        raise ManifestError(f"{'stdin' if source == '-' else source}: there is no Kubernetes object in it")
    moment = given or _time_of(merged, now)
    created = format_time(moment.instant)
    objects = [_completed(manifest, created) for manifest in with_priorities(merged, reader.reporter.note)]
    _check_uids(manifest for manifest in merged if manifest.kind in scheme.followed)
    if warning := next(_doubtful_quantities(merged), None):
        reader.reporter.note(FileWarning(warning))
    # `listed` has the kinds for which the files have a typed list, such as an empty PodList.
    known_kinds = reader.unpacker.listed | {manifest.kind for manifest in merged}
    lacking = frozenset(scheme.followed.keys() - known_kinds)
    if "Pod" in lacking:
        _warn_of_empty_nodes(merged, scheme, reader.reporter)
    return LoadedCluster(objects, moment.instant, moment.origin, moment.live, lacking)


def _warn_of_empty_nodes(objects: list[ManifestObject], scheme: Scheme, reporter: LoadReporter) -> None:
    if any(_is_real_node(manifest, scheme) for manifest in objects):
        reporter.note("the dump contains no Pods, so all Nodes seem empty: add `pods -A` to kubectl get")


def _time_of(objects: list[ManifestObject], now: datetime) -> _AsOf:
    """Return the time at which the objects were probably dumped."""
    newest = _newest(_heartbeats(objects)) or _newest(_creations(objects))
    return newest or _AsOf(now, "now, the input has no timestamp")


def _doubtful_quantities(objects: Iterable[ManifestObject]) -> Iterator[str]:
    """Yield a warning for each quantity that is probably a mistake, in the objects that no API server has stored.

    Most objects repeat the quantities of an earlier object, and are not decoded.
    """
    checked: set[bytes] = set()
    for manifest in objects:
        if manifest.version or manifest.kind not in _WITH_QUANTITIES:
            continue
        lists = _RESOURCE_LIST.findall(
            manifest.raw.source if isinstance(manifest.raw, Verbatim) else msgspec.json.encode(manifest.raw)
        )
        if not checked.issuperset(lists):
            checked.update(lists)
            for path, problem in doubtful_quantities(_whole(manifest)):
                yield shown(f"{manifest.place}: {manifest.title}: {'.'.join(map(str, path))}: {problem}")


def _is_real_node(manifest: ManifestObject, scheme: Scheme) -> bool:
    """Whether the object is a Node that was exported from a running cluster, and not written by hand."""
    node = manifest.resource(scheme) if manifest.kind == "Node" and manifest.version else None
    return node is not None and "kubernetes.io/os" in (node.metadata.labels or ())


# --- merging -------------------------------------------------------------------------------------------------------


def _merged(files: Iterable[list[ManifestObject]], scheme: Scheme, reporter: LoadReporter) -> list[ManifestObject]:
    """Keep one copy of each object: the one with the highest resourceVersion, or else the last one.

    Two objects of one name in one file are an error, unless their UID shows that a program listed one object twice.
    """
    merged: dict[tuple[str, str, str], ManifestObject] = {}
    differing: dict[tuple[str, str, str], None] = {}  # an ordered set of the objects whose copies differ
    for file in files:
        in_this_file: dict[tuple[str, str, str], ManifestObject] = {}
        for manifest in file:
            key = manifest.kind, manifest.namespace, manifest.name
            earlier = in_this_file.setdefault(key, manifest)
            is_listed_twice = manifest.uid and manifest.uid == earlier.uid
            if earlier is not manifest and scheme.is_needed(manifest.kind) and not is_listed_twice:
                raise manifest.fault(f"the same object is in {earlier.place}")
            if (earlier := merged.setdefault(key, manifest)) is manifest:
                continue  # the first copy in any file
            have_versions = is_version(manifest.version) and is_version(earlier.version)
            is_older = have_versions and int(manifest.version) < int(earlier.version)
            if not is_older:
                merged[key] = manifest
            if not _are_alike(manifest, earlier, scheme):
                differing[key] = None
    if differing:
        kept = merged[next(iter(differing))]
        more = len(differing) - 1
        others = f" (and {more:,} more like it)" if more else ""
        reporter.note(f"{kept.title} is given in different versions{others}; using that of {kept.place}")
    return list(merged.values())


def _are_alike(first: ManifestObject, second: ManifestObject, scheme: Scheme) -> bool:
    """Whether two copies of an object agree in all that Berth reads, apart from UID, version and creation time."""
    if first.kind not in scheme.decoder or first.raw == second.raw:
        return True
    try:
        return _content(first, scheme) == _content(second, scheme)
    except msgspec.DecodeError:  # a number is out of range
        return False


def _content(manifest: ManifestObject, scheme: Scheme) -> Resource:
    # Some fields stay JSON, whose layout differs between files.
    resource = scheme.decoder.decode(manifest.kind, msgspec.json.encode(_whole(manifest), order="sorted"))
    metadata = structs.replace(resource.metadata, resource_version="", uid="", creation_timestamp=None)
    return structs.replace(resource, metadata=metadata)


# --- as of ---------------------------------------------------------------------------------------------------------


def _given(text: str, now: datetime) -> _AsOf:
    """Parse the value of `--as-of`."""
    if text == "now":
        return _AsOf(now, "--as-of now", live=True)
    instant = parse_time(text)
    if instant is None:
        raise ManifestError(f"--as-of: {text!r} is neither 'now' nor an RFC 3339 time such as 2026-01-01T00:00:00Z")
    return _AsOf(instant, "--as-of")


def _newest(stamps: Iterable[_AsOf]) -> _AsOf | None:
    return max(stamps, key=lambda stamp: stamp.instant, default=None)


def _heartbeats(objects: list[ManifestObject]) -> Iterator[_AsOf]:
    for manifest in objects:
        if manifest.heartbeat and (instant := parse_time(manifest.heartbeat)):
            yield _AsOf(instant, f"the last heartbeat of {manifest.title}")


def _creations(objects: list[ManifestObject]) -> Iterator[_AsOf]:
    """Yield the creation times. A deletionTimestamp is not used, because it is usually in the future."""
    # Times of the usual form, such as 2026-01-01T00:00:00Z, are ordered like their text. Only the newest is needed.
    newest = max((manifest.created for manifest in objects if len(manifest.created) == _USUAL_TIME_LENGTH), default="")
    for manifest in objects:
        may_be_newest = manifest.created == newest or len(manifest.created) != _USUAL_TIME_LENGTH
        if may_be_newest and (instant := parse_time(manifest.created)):
            yield _AsOf(instant, f"the creation of {manifest.title}")


# --- completion ----------------------------------------------------------------------------------------------------


def _uid(manifest: ManifestObject) -> str:
    return manifest.uid or str(uuid.uuid5(_UIDS, f"{manifest.kind}/{manifest.namespace}/{manifest.name}"))


def _completed(manifest: ManifestObject, as_of: str) -> JSON | Verbatim:
    """Return the object for the store, with a UID and a creation time. The default creation time is `as_of`."""
    if manifest.uid and manifest.created:
        return manifest.raw
    uid = _uid(manifest)
    created = manifest.created or as_of
    if isinstance(manifest.raw, Verbatim):
        manifest.raw.uid = uid
        manifest.raw.created = created
        return manifest.raw
    return {**manifest.raw, "metadata": {**manifest.raw["metadata"], "uid": uid, "creationTimestamp": created}}


def _check_uids(objects: Iterable[ManifestObject]) -> None:
    uids: dict[str, ManifestObject] = {}
    for manifest in objects:
        if (earlier := uids.setdefault(_uid(manifest), manifest)) is not manifest:
            raise manifest.fault(f"metadata.uid {_uid(manifest)} is also that of {earlier.title} in {earlier.place}")


def with_priorities(found: list[ManifestObject], note: Callable[[str], None]) -> Iterator[ManifestObject]:
    """Yield the objects, with their priorities filled in as admission would do.

    A Pod or group without a priority gets the priority and the preemption policy of its PriorityClass, or of the
    default class. `note` gets a line for each class that is missing.
    """
    classes = PriorityClasses(
        {manifest.name: _whole(manifest) for manifest in found if manifest.kind == "PriorityClass"}
    )
    missing: dict[str, str] = {}
    for manifest in found:
        raw = _whole(manifest) if _may_need_class(manifest, classes) else {}
        spec = raw.get("spec")
        name = classes.needed_by(spec) if isinstance(spec, dict) else None
        if name is None:
            yield manifest
        elif fields := classes.fields(name):
            if fields.get("preemptionPolicy") != "Never":
                fields.pop("preemptionPolicy", None)  # only a class that never preempts overrides the object's policy
            yield structs.replace(manifest, raw=raw | {"spec": raw["spec"] | fields})
        else:
            missing.setdefault(name, manifest.title)
            yield manifest
    for name, title in missing.items():
        note(f"{title} gets priority 0: it has no spec.priority, and the files have no valid PriorityClass {name}")


def _may_need_class(manifest: ManifestObject, classes: PriorityClasses) -> bool:
    """Rule out most objects without decoding them. An object with a resourceVersion has passed admission."""
    if manifest.version or manifest.kind not in _WITH_PRIORITY:
        return False
    if classes.default:
        return True
    if not isinstance(manifest.raw, Verbatim):
        return True  # the object is decoded already, so ruling it out would save nothing
    return b"priorityClassName" in bytes(manifest.raw.source)


def _whole(manifest: ManifestObject) -> JSON:
    """Return the object as decoded JSON. A `Verbatim` is an object that is still the bytes of its file."""
    return manifest.raw.whole() if isinstance(manifest.raw, Verbatim) else manifest.raw
