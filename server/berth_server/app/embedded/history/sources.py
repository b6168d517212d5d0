"""Reads the objects of a history from files or from a cluster, and hands them to a `PastRecord` one by one."""

import asyncio
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack
from typing import Final

from msgspec import structs

from berth_server.app.embedded.history.objects import PastRun, history_scheme
from berth_server.app.embedded.history.record import PastRecord
from berth_server.app.errors import StartError
from berth_server.inspection.history.jobs import timestamp
from berth_server.kinds.run.objects import RUN
from berth_server.kube.memory.bundles import BundleReader, LoadReporter
from berth_server.kube.memory.errors import IsDumpError, ManifestError
from berth_server.kube.memory.manifest_object import JSON, ManifestObject
from berth_server.kube.scheme import Scheme
from berth_server.objects.followed import Absence
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Resource

EXPORT: Final = "kubectl get runs,workflowruns,pods,priorityclasses -o json"
_TOO_LARGE: Final = "read the cluster itself with --cluster kubernetes, or export one namespace"


class RecordSource(Frozen):
    """Where the history is: in `files`, or without any in the cluster of a kubeconfig."""

    files: Sequence[str] = ()
    namespace: str = ""
    """Empty for all."""
    kubeconfig: str = ""
    context: str = ""
    as_user: str = ""
    as_groups: tuple[str, ...] = ()
    timeout: float = 10


def read(origin: RecordSource, record: PastRecord, reporter: LoadReporter) -> None:
    """Add the objects to the record. Raises StartError."""
    if not origin.files:
        asyncio.run(_read_cluster(origin, record, reporter.progress))
        return
    try:
        for resource in _read_files(origin, reporter):
            record.add(resource)
    except IsDumpError as error:
        raise StartError(
            f"{error.file.name} is a dump of Berth, which lacks the ends of Runs; save `{EXPORT}`"
        ) from None
    except ManifestError as error:
        raise StartError(str(error)) from None


def _read_files(origin: RecordSource, reporter: LoadReporter) -> Iterable[Resource]:
    """Return the newest version of each object. Exports may overlap, and a saved watch has every version."""
    scheme = history_scheme()
    reader = BundleReader(scheme, reporter, _TOO_LARGE)
    stdin = getattr(sys.stdin, "buffer", None)
    newest: dict[tuple[str, ...], Resource] = {}
    for source in origin.files:
        for file in reader.read(source, stdin, alone=True):
            wanted = (each for each in file if each.namespace in ("", origin.namespace or each.namespace))
            for key, resource in _versions_in(wanted, scheme):
                if key not in newest or resource.metadata.version >= newest[key].metadata.version:
                    newest[key] = resource
    return newest.values()


def _versions_in(file: Iterable[ManifestObject], scheme: Scheme) -> Iterator[tuple[tuple[str, ...], Resource]]:
    """A watch prints a deleted Run once more, unchanged. Its position then tells when that Run has ended."""
    previous: dict[tuple[str, ...], ManifestObject] = {}
    now = 0.0
    for manifest in file:
        resource = manifest.resource(scheme)
        if resource is None:
            continue
        structs.force_setattr(resource.metadata, "resource_version", manifest.version)
        key = manifest.kind, manifest.namespace, manifest.name, manifest.uid
        if isinstance(resource, PastRun):
            now = max(now, resource.newest_time)
            if key in previous and _is_deletion(previous[key], manifest) and not resource.metadata.deletion_timestamp:
                structs.force_setattr(resource.metadata, "deletion_timestamp", timestamp(now))
            previous[key] = manifest
        yield key, resource


def _is_deletion(before: ManifestObject, after: ManifestObject) -> bool:
    return before.version != after.version and _without_version(before) == _without_version(after)


def _without_version(manifest: ManifestObject) -> JSON:
    whole = manifest.whole()
    return whole | {"metadata": whole["metadata"] | {"resourceVersion": ""}}


async def _read_cluster(origin: RecordSource, record: PastRecord, progress: Callable[[str], None]) -> None:
    """Decode page by page, so that only the record stays in memory."""
    # aiohttp is slow to load, and files do not need it.
    from berth_server.app.embedded import kubernetes  # noqa: PLC0415
    from berth_server.kube.client.credentials import Source  # noqa: PLC0415
    from berth_server.kube.snapshot import Lister, ListScope, PageParts  # noqa: PLC0415

    def put(page: PageParts) -> None:
        for part in page:
            if part.undecodable:
                raise StartError(part.undecodable[0].fault)
            for resource in part.resources:
                record.add(resource)

    source = Source(
        origin.kubeconfig, origin.context, like_kubectl=True, as_user=origin.as_user, as_groups=origin.as_groups
    )
    scheme = history_scheme()
    counter = kubernetes.ObjectCounter(progress)
    progress("")  # an exec plugin may prompt on the terminal
    async with AsyncExitStack() as stack:
        with kubernetes.failing_with_start_error(source):
            connection = await kubernetes.connect_read_only(source, stack)
            record.now = (await kubernetes.server_time(connection)).timestamp()
            connection.accepts_gzip = await kubernetes.is_far(connection)
            lister = Lister(
                connection, scheme, origin.namespace, origin.timeout, counter.add, ListScope(origin.namespace)
            )
            for kind in scheme.followed:
                listed = await lister.list_resource(kind, put)
                if listed.failure or (listed.absent and kind == RUN):
                    raise StartError(listed.failure or _why_no_runs(origin, listed.absent))


def _why_no_runs(origin: RecordSource, absence: Absence | None) -> str:
    if absence is not Absence.FORBIDDEN:
        return "the cluster has no Runs of kruntimes; check the context of your kubeconfig"
    if origin.namespace:
        return f"you may not list runs in the namespace {origin.namespace}; name another with -n, or ask for that right"
    return "you may not list runs in all namespaces; name yours with -n"
