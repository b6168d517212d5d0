"""Loads a cluster from manifests, for `--cluster FILE|DIR|-`.

It loads all objects that Berth needs or fails, because a skipped object would cause wrong answers. The steps are:

1. Read the files, and keep one copy of each object.
2. Choose the cluster's current time. By default the clock is stopped at a time taken from the manifests.
3. Fill in what an API server would have set: defaults, priorities, UIDs and creation times.
4. Warn of likely mistakes, such as an export of Nodes without their Pods.

Specs are not validated here, and the store assigns new resource versions.

A *heartbeat* is the timestamp with which a Runtime Pod shows that it is alive.
"""

import re
import sys
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import BinaryIO, Final

import msgspec
from msgspec import structs

from berth.manifests.faults import FileWarning, shown
from berth.manifests.quantities import RESOURCE_LISTS, doubtful_quantities
from berth_server.kube.memory.bundles import BundleReader, LoadReporter
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.manifest_object import JSON, ManifestObject, Verbatim
from berth_server.kube.scheme import Scheme
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.priority_classes import PriorityClasses
from berth_server.objects.resources import Resource, is_version
from berth_server.objects.template import TEMPLATES
from berth_server.objects.timestamps import format_time, parse_time

_ObjectsOf = Callable[[str, str], Mapping[str, JSON]]
"""Returns the objects of a kind and a namespace, by name."""
_Complete = Callable[[str, str, bytes], JSON | None]
"""Takes an object's kind, namespace and JSON. Returns the object with its defaults, or None if it lacks none."""
DefaultsFactory = Callable[[_ObjectsOf], _Complete]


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
    defaults: DefaultsFactory | None = None,
) -> LoadedCluster:
    """Load a file, a folder, an archive or stdin (`-`), and `more` of them. Raises ManifestError.

    `as_of` sets the cluster's current time: an RFC 3339 time or "now". If it is empty, the first of these that exists
    is used: the newest heartbeat, the newest creationTimestamp, `now`. `now` defaults to the system time, and `stdin`
    to standard input. `defaults` knows what an API server fills into the objects of each kind.
    """
    now = now or datetime.now(UTC)
    given_time = parse_as_of(as_of, now) if as_of else None
    reporter = reporter or LoadReporter()
    stdin = stdin or getattr(sys.stdin, "buffer", None)

    reader = BundleReader(scheme, reporter)
    manifests = merge_files(_read_sources(reader, [source, *more], stdin), scheme, reporter.note)
    if not manifests:
        source_name = "stdin" if source == "-" else source
        raise ManifestError(f"{source_name}: there is no Kubernetes object in it")

    cluster_time = given_time or infer_time(manifests, now)

    default_creation_time = format_time(cluster_time.instant)
    defaulted = list(with_defaults(manifests, defaults)) if defaults else manifests
    class_manifests = {manifest.name: manifest.whole() for manifest in defaulted if manifest.kind == "PriorityClass"}
    prioritized = with_priorities(PriorityClasses(class_manifests), defaulted, reporter.note)
    objects = [complete_for_store(manifest, default_creation_time) for manifest in prioritized]
    check_unique_uids(manifest for manifest in manifests if manifest.kind in scheme.followed)

    _warn_of_first_doubtful_quantity(manifests, reporter)
    known_kinds = reader.listed_kinds | {manifest.kind for manifest in manifests}
    lacking_kinds = frozenset(scheme.followed.keys() - known_kinds)
    if "Pod" in lacking_kinds:
        _warn_of_empty_nodes(manifests, scheme, reporter)
    return LoadedCluster(objects, cluster_time.instant, cluster_time.origin, cluster_time.live, lacking_kinds)


def _read_sources(reader: BundleReader, sources: list[str], stdin: BinaryIO | None) -> Iterator[list[ManifestObject]]:
    """Yield a list of objects for each file of each source."""
    for source in sources:
        yield from reader.read(source, stdin, alone=len(sources) == 1)


# --- 1. one copy of each object ---------------------------------------------------------------------------------------

_Key = tuple[str, str, str]
"""The kind, namespace and name of an object."""


def merge_files(
    files: Iterable[list[ManifestObject]], scheme: Scheme, note: Callable[[str], None]
) -> list[ManifestObject]:
    """Keep one copy of each object: the one with the highest resourceVersion, or else the last one.

    `note` gets one line if the copies of any object differ. Raises ManifestError if one file has two needed
    objects of one name that are not copies.

    Files may overlap. For example, a user may give the output of `kubectl get pods -A` together with a newer export of
    one namespace.
    """
    kept: dict[_Key, ManifestObject] = {}
    differing_keys: dict[_Key, None] = {}  # an ordered set
    for file in files:
        in_this_file: dict[_Key, ManifestObject] = {}
        for manifest in file:
            key = manifest.kind, manifest.namespace, manifest.name
            first_in_file = in_this_file.setdefault(key, manifest)
            if first_in_file is not manifest:
                _check_repetition_in_file(manifest, first_in_file, scheme)

            earlier_copy = kept.setdefault(key, manifest)
            if earlier_copy is manifest:
                continue  # this is the first copy in any file
            if not _is_older(manifest, than=earlier_copy):
                kept[key] = manifest
            if not _are_alike(manifest, earlier_copy, scheme):
                differing_keys[key] = None

    if differing_keys:
        note(_describe_differences([kept[key] for key in differing_keys]))
    return list(kept.values())


def _check_repetition_in_file(manifest: ManifestObject, first: ManifestObject, scheme: Scheme) -> None:
    """Two objects of one name in one file are an error, unless their UID shows that a program listed one twice."""
    is_listed_twice = manifest.uid and manifest.uid == first.uid
    if scheme.is_needed(manifest.kind) and not is_listed_twice:
        raise manifest.fault(f"the same object is in {first.location}")


def _is_older(manifest: ManifestObject, *, than: ManifestObject) -> bool:
    if not is_version(manifest.version) or not is_version(than.version):
        return False
    return int(manifest.version) < int(than.version)


def _are_alike(first: ManifestObject, second: ManifestObject, scheme: Scheme) -> bool:
    """Whether two copies of an object agree in all that Berth reads, apart from UID, version and creation time."""
    if first.kind not in scheme.decoder or first.raw == second.raw:
        return True
    try:
        return _comparable_content(first, scheme) == _comparable_content(second, scheme)
    except msgspec.DecodeError:  # a number is out of range
        return False


def _comparable_content(manifest: ManifestObject, scheme: Scheme) -> Resource:
    # Some fields of the struct stay JSON. Sorting the keys removes the differences of layout between files.
    canonical_json = msgspec.json.encode(manifest.whole(), order="sorted")
    resource = scheme.decoder.decode(manifest.kind, canonical_json)
    metadata = structs.replace(resource.metadata, resource_version="", uid="", creation_timestamp=None)
    return structs.replace(resource, metadata=metadata)


def _describe_differences(kept_copies: list[ManifestObject]) -> str:
    example, *others = kept_copies
    more = f" (and {len(others):,} more like it)" if others else ""
    return f"{example.title} is given in different versions{more}; using that of {example.location}"


# --- 2. the current time ----------------------------------------------------------------------------------------------

_USUAL_TIME_LENGTH: Final = 20
"""The length of a timestamp such as 2026-01-01T00:00:00Z."""


class ClusterTime(Frozen):
    """The cluster's current time, against which timestamps are compared. `origin` says how it was chosen.

    If `live` is true, the cluster's clock starts at this time and runs. Otherwise the clock is stopped.
    """

    instant: datetime
    origin: str
    live: bool = False


def parse_as_of(text: str, now: datetime) -> ClusterTime:
    """Parse the value of `--as-of`."""
    if text == "now":
        return ClusterTime(now, "--as-of now", live=True)
    instant = parse_time(text)
    if instant is None:
        raise ManifestError(f"--as-of: {text!r} is neither 'now' nor an RFC 3339 time such as 2026-01-01T00:00:00Z")
    return ClusterTime(instant, "--as-of")


def infer_time(objects: list[ManifestObject], now: datetime) -> ClusterTime:
    """Return the time of the newest heartbeat, or else of the newest creation, or else `now`.

    On the real clock, the heartbeats of Runtime Pods in yesterday's export would all have expired. So by default the
    cluster's clock is stopped at the time when the files were probably written.
    """
    if newest_heartbeat := _newest(_heartbeats(objects)):
        return newest_heartbeat
    if newest_creation := _newest(_creations(objects)):
        return newest_creation
    return ClusterTime(now, "now, the input has no timestamp")


def _newest(stamps: Iterable[ClusterTime]) -> ClusterTime | None:
    return max(stamps, key=lambda stamp: stamp.instant, default=None)


def _heartbeats(objects: list[ManifestObject]) -> Iterator[ClusterTime]:
    for manifest in objects:
        if not manifest.heartbeat:
            continue
        if instant := parse_time(manifest.heartbeat):
            yield ClusterTime(instant, f"the last heartbeat of {manifest.title}")


def _creations(objects: list[ManifestObject]) -> Iterator[ClusterTime]:
    """Yield the creation times that may be the newest. A deletionTimestamp is usually in the future, so is not used."""
    # Parsing every time would be slow. Times of the usual form are ordered like their text, so one of them is enough.
    usual_times = (manifest.created for manifest in objects if len(manifest.created) == _USUAL_TIME_LENGTH)
    newest_usual_time = max(usual_times, default="")
    for manifest in objects:
        is_usual = len(manifest.created) == _USUAL_TIME_LENGTH
        if is_usual and manifest.created != newest_usual_time:
            continue
        if instant := parse_time(manifest.created):
            yield ClusterTime(instant, f"the creation of {manifest.title}")


# --- 3. what an API server would have set -----------------------------------------------------------------------------

_UIDS: Final = uuid.uuid5(uuid.NAMESPACE_DNS, "berth.dev")
"""The UUIDv5 namespace of generated UIDs. Never change it: a file must always yield the same UIDs."""
_WITH_PRIORITY: Final = ("Pod", POD_GROUP, COMPOSITE_POD_GROUP)


def admit(
    manifest: ManifestObject, objects_of: _ObjectsOf, defaults: DefaultsFactory, note: Callable[[str], None]
) -> JSON:
    """Return an object that joins a loaded cluster, with the defaults and the priority that it would get in a file."""
    defaulted = _with_own_defaults(manifest, defaults(objects_of))
    [admitted] = with_priorities(PriorityClasses(objects_of("PriorityClass", "")), [defaulted], note)
    return admitted.whole()


def with_defaults(objects: list[ManifestObject], defaults: DefaultsFactory) -> Iterator[ManifestObject]:
    """Yield the objects, with the defaults of those that no API server has stored."""
    by_scope: defaultdict[tuple[str, str], list[ManifestObject]] = defaultdict(list)
    for manifest in objects:
        by_scope[manifest.kind, manifest.namespace].append(manifest)
    complete = defaults(lambda kind, namespace: {each.name: each.whole() for each in by_scope[kind, namespace]})

    for manifest in objects:
        yield _with_own_defaults(manifest, complete)


def _with_own_defaults(manifest: ManifestObject, complete: _Complete) -> ManifestObject:
    completed = None if manifest.version else complete(manifest.kind, manifest.namespace, manifest.source())
    if completed is None:
        return manifest
    if isinstance(manifest.raw, Verbatim):
        source = msgspec.Raw(msgspec.json.encode(completed))
        return structs.replace(manifest, raw=structs.replace(manifest.raw, source=source, decoded=None))
    return structs.replace(manifest, raw=completed)


def with_priorities(
    classes: PriorityClasses, objects: list[ManifestObject], note: Callable[[str], None]
) -> Iterator[ManifestObject]:
    """Yield the objects, with their priorities filled in as admission would do.

    A Pod or group without a priority gets the priority and the preemption policy of its PriorityClass, or of the
    default class. `note` gets a line for each class that is missing.
    """
    missing_classes: dict[str, str] = {}  # by the name of the class, the title of the first object that needs it
    for manifest in objects:
        if not _may_need_class(manifest, classes):
            yield manifest
            continue
        completed, missing_class = _with_priority(manifest, classes)
        if missing_class is not None:
            missing_classes.setdefault(missing_class, manifest.title)
        yield completed

    for name, title in missing_classes.items():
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


def _with_priority(manifest: ManifestObject, classes: PriorityClasses) -> tuple[ManifestObject, str | None]:
    """Return the object with the fields of its class, and the name of that class if it is missing, or else None."""
    raw = manifest.whole()
    spec = raw.get("spec")
    if not isinstance(spec, dict):
        return manifest, None
    class_name = classes.needed_by(spec)
    if class_name is None:
        return manifest, None

    fields = classes.fields(class_name)
    if fields is None:
        return manifest, class_name
    if fields.get("preemptionPolicy") != "Never":
        fields.pop("preemptionPolicy", None)  # only a class that never preempts overrides the object's policy
    return structs.replace(manifest, raw=raw | {"spec": spec | fields}), None


def complete_for_store(manifest: ManifestObject, default_time: str) -> JSON | Verbatim:
    """Return the object for the store, with a UID and a creation time.

    Decoded JSON is copied. A `Verbatim`, which is still the bytes of its file, is completed in place.
    """
    raw = manifest.raw
    if manifest.uid and manifest.created:
        return raw

    uid = _own_or_generated_uid(manifest)
    created = manifest.created or default_time
    if isinstance(raw, Verbatim):
        raw.uid = uid
        raw.created = created
        return raw
    metadata = {**raw["metadata"], "uid": uid, "creationTimestamp": created}
    return {**raw, "metadata": metadata}


def check_unique_uids(objects: Iterable[ManifestObject]) -> None:
    """Raise ManifestError if two objects have the same UID."""
    first_by_uid: dict[str, ManifestObject] = {}
    for manifest in objects:
        uid = _own_or_generated_uid(manifest)
        first = first_by_uid.setdefault(uid, manifest)
        if first is not manifest:
            raise manifest.fault(f"metadata.uid {uid} is also that of {first.title} in {first.location}")


def _own_or_generated_uid(manifest: ManifestObject) -> str:
    return manifest.uid or str(uuid.uuid5(_UIDS, f"{manifest.kind}/{manifest.namespace}/{manifest.name}"))


# --- 4. likely mistakes -----------------------------------------------------------------------------------------------

_WITH_QUANTITIES: Final = frozenset(
    (
        "Pod",
        "Node",
        "LimitRange",
        "ResourceQuota",
        "RuntimeClass",
        "PersistentVolume",
        "PersistentVolumeClaim",
        *TEMPLATES,  # the kinds with a Pod template, such as Deployment
    )
)
_RESOURCE_LIST: Final = re.compile(rb'"(?:%b)":\s*\{[^{}]*\}' % "|".join(RESOURCE_LISTS).encode())
"""Matches a map of quantities in JSON, such as `"requests": {"cpu": "1"}`."""


def _warn_of_first_doubtful_quantity(objects: Iterable[ManifestObject], reporter: LoadReporter) -> None:
    """Warn of the first quantity that is probably a mistake, in the objects that no API server has stored."""
    checked_lists: set[bytes] = set()
    for manifest in objects:
        if manifest.version or manifest.kind not in _WITH_QUANTITIES:
            continue

        # Most objects repeat the quantities of an earlier object, and so need not be decoded.
        resource_lists = _RESOURCE_LIST.findall(manifest.source())
        if checked_lists.issuperset(resource_lists):
            continue
        checked_lists.update(resource_lists)

        for path, problem in doubtful_quantities(manifest.whole()):
            field = ".".join(str(step) for step in path)
            reporter.note(FileWarning(shown(f"{manifest.location}: {manifest.title}: {field}: {problem}")))
            return


def _warn_of_empty_nodes(objects: list[ManifestObject], scheme: Scheme, reporter: LoadReporter) -> None:
    if any(_is_real_node(manifest, scheme) for manifest in objects):
        reporter.note("the dump contains no Pods, so all Nodes seem empty: add `pods -A` to kubectl get")


def _is_real_node(manifest: ManifestObject, scheme: Scheme) -> bool:
    """Whether the object is a Node that was exported from a running cluster, and not written by hand."""
    if manifest.kind != "Node" or not manifest.version:
        return False
    node = manifest.resource(scheme)
    # Every kubelet sets this label.
    return node is not None and "kubernetes.io/os" in (node.metadata.labels or ())
