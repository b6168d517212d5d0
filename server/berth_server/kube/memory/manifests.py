"""Loads a cluster from manifests, for `--cluster FILE|DIR|-`.

It loads all objects that Berth needs or fails, because a skipped object would cause wrong answers. The steps are:

1. Read the files, and keep one copy of each object.
2. Choose the cluster's current time. By default the clock is stopped at a time taken from the manifests.
3. Fill in what an API server would have set: defaults, priorities, UIDs and creation times.
4. Warn of likely mistakes, such as an export of Nodes without their Pods.

Specs are not validated here, and the store assigns new resource versions.
"""

import re
import sys
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import BinaryIO, Final

from berth.manifests.faults import FileWarning, shown
from berth.manifests.quantities import RESOURCE_LISTS, doubtful_quantities
from berth_server.kube.memory.bundles import BundleReader, LoadReporter
from berth_server.kube.memory.cluster_time import infer_time, parse_as_of
from berth_server.kube.memory.completion import (
    DefaultsFactory,
    check_unique_uids,
    complete_for_store,
    with_defaults,
    with_priorities,
)
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.manifest_object import JSON, ManifestObject
from berth_server.kube.memory.merging import merge_files
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.kube.scheme import Scheme
from berth_server.objects.frozen import Frozen
from berth_server.objects.template import TEMPLATES
from berth_server.objects.timestamps import format_time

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
    prioritized = with_priorities(defaulted, reporter.note)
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
