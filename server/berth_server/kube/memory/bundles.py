"""Finds the objects in the files that people have: `kubectl get` and `cluster-info dump` output, and support bundles.

A file that the user named must consist of objects. A file in a folder or an archive may be something else, and is then
skipped. A broken file is never skipped if it is a list or mentions a kind that Berth reads: it may be truncated.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import PurePath
from typing import Any, BinaryIO, Final

from berth.manifests.documents import documents
from berth.manifests.faults import Fault, shown
from berth.manifests.limits import OUT_OF_MEMORY
from berth.manifests.sources import File, files
from berth.manifests.yaml_values import Aliases
from berth_server.kube.memory.bulk import bulk_objects
from berth_server.kube.memory.errors import IsDumpError, ManifestError
from berth_server.kube.memory.unpack import JSON, ManifestObject, Unpacker
from berth_server.kube.scheme import Scheme

_DUMP: Final = re.compile(rb'\s*\{\s*"berthDump"')
_LOG_START: Final = b"\n==== START logs for "
_LOGS: Final = re.compile(
    # Logs without an end match the rest of the file. Otherwise each further start would search it again.
    rb"^==== START logs for (.*) ====\r?$(?:(?s:.*?)(?P<end>==== END logs for \1 ====\r?$)|(?s:.*))",
    re.MULTILINE,
)
_BUNDLE_FOLDER: Final = "cluster-resources"
_SHORT_NAMES: Final = {"pvs": "persistentvolumes", "pvcs": "persistentvolumeclaims"}
_SHOWN: Final = 3
_PROGRESS_EVERY: Final = 1000


@dataclass(frozen=True, slots=True)
class LoadReporter:
    """Receives a line that describes the current step, and notes for the user."""

    progress: Callable[[str], None] = lambda _line: None
    note: Callable[[str], None] = lambda _line: None


@dataclass(slots=True)
class BundleReader:
    """Reads the sources of one cluster."""

    scheme: Scheme
    reporter: LoadReporter
    listed: set[str] = field(default_factory=set)
    """The kinds of which a typed list was read. If such a list is empty, the cluster has no such objects."""
    _count: int = 0
    _aliases: Aliases = field(default_factory=Aliases)

    def read(self, source: str, stdin: BinaryIO | None, *, alone: bool) -> Iterator[list[ManifestObject]]:
        """Yield the objects of each file of a source. `alone`: there is no other source. Raises ManifestError."""
        skipped: list[str] = []
        names = []
        for file in files(source, stdin, skip=skipped.append):
            if isinstance(file, Fault):
                raise ManifestError(str(file))
            if not file.is_member and _DUMP.match(file.data):
                merged = ManifestError(f"{shown(file.name)}: only manifests can be merged; give --cluster once")
                raise IsDumpError(file) if alone else merged
            names.append(PurePath(file.name))
            try:
                yield list(self._counted(file, self._objects(_without_logs(file), skipped)))
            except MemoryError:
                raise ManifestError(f"{shown(file.name)}: {OUT_OF_MEMORY}") from None
        if skipped:
            self.reporter.note(_skipped_note(list(dict.fromkeys(skipped))))
        if _is_partial_cluster_info(names):
            self.reporter.note(
                f"{shown(source)} has the Pods of at most two namespaces, so Nodes may seem emptier than they are; "
                "run `kubectl cluster-info dump` with --all-namespaces"
            )

    def _counted(self, file: File, objects: Iterable[ManifestObject]) -> Iterator[ManifestObject]:
        for each in objects:
            self._count += 1
            if not self._count % _PROGRESS_EVERY:
                self.reporter.progress(f"reading {PurePath(file.name).name}: {self._count:,} objects")
            yield each

    def _objects(self, file: File, skipped: list[str]) -> Iterator[ManifestObject]:
        implied = self._implied(file) if file.is_member else {}
        unpacker = Unpacker(self.scheme, self.listed)
        if (found := bulk_objects(file, unpacker, implied, self.reporter.progress)) is not None:
            yield from found
            return
        is_empty = True
        must_parse = cache(lambda: not file.is_member or bool(implied) or self._mentions_a_kind(file.data))
        for each in documents(file.name, file.data, json_only=file.is_json, aliases=self._aliases):
            is_empty = False
            if isinstance(each, Fault):
                if must_parse():
                    raise ManifestError(str(each))
                skipped.append(file.name)
            elif file.is_member and not self._has_objects(each.value, implied):
                skipped.append(file.name)
            else:
                yield from unpacker.unpack(each.where, each.value, implied)
        if is_empty and file.is_member:
            skipped.append(file.name)

    def _implied(self, file: File) -> JSON:
        """Return the kind that a file's path in a support bundle implies. Older bundles omit it from the objects."""
        _, found, below = f"/{file.name}".rpartition(f"/{_BUNDLE_FOLDER}/")
        plural = re.split(r"[/.]", below)[0].replace("-", "") if found and below.count("/") <= 1 else ""
        for each in self.scheme.followed.values():
            if each.api.plural == _SHORT_NAMES.get(plural, plural):
                return {"kind": each.kind}
        return {}

    def _has_objects(self, value: Any, implied: JSON) -> bool:
        if isinstance(value, list):
            objects = (each for each in value if isinstance(each, dict) and "metadata" in each)
            return any(implied or each.get("kind") for each in objects) or bool(implied and not value)
        if not isinstance(value, dict) or not isinstance(kind := value.get("kind") or implied.get("kind"), str):
            return False
        metadata = value.get("metadata")
        is_named = isinstance(metadata, dict) and "name" in metadata
        return is_named or "items" in value or value.get("kind") in self.scheme.followed or kind == "List"

    def _mentions_a_kind(self, data: bytes) -> bool:
        kinds = "|".join(map(re.escape, self.scheme.followed))
        pattern = rf"(?i)kind\W+(?:List|(?:{kinds})(?:List)?)\b|apiVersion\W+[\w./]+\W+items\b"
        return re.search(pattern.encode(), data.replace(b"\0", b"")) is not None


def _without_logs(file: File) -> File:
    """Blank out the container logs that `kubectl cluster-info dump` prints between its lists."""
    if file.is_member or _LOG_START not in file.data:
        return file
    return replace(
        file, data=_LOGS.sub(lambda logs: b"\n" * logs[0].count(b"\n") if logs["end"] else logs[0], file.data)
    )


def _is_partial_cluster_info(paths: list[PurePath]) -> bool:
    """Whether the files are from `kubectl cluster-info dump` for its default namespaces."""
    namespaces = {each.parent.name for each in paths if each.stem == "replication-controllers"}
    return "kube-system" in namespaces and len(namespaces) <= 2


def _skipped_note(names: list[str]) -> str:
    more = f" and {len(names) - _SHOWN:,} more" if len(names) > _SHOWN else ""
    what = "1 file that is" if len(names) == 1 else f"{len(names):,} files that are"
    return shown(f"skipped {what} not Kubernetes objects: {', '.join(names[:_SHOWN])}{more}")
