"""Finds the objects in the files that people have: `kubectl get` and `cluster-info dump` output, and support bundles.

A file that the user named must consist of objects. A file in a folder or an archive may be something else, and is then
skipped. A damaged document is skipped only if it cannot have had an object that Berth needs.

For example, a syntax error in a ConfigMap usually gives only a note. In a Pod it fails the load, because the Pod's
Node would seem emptier than it is. `manifests.load_cluster` is the caller. `file.is_member` is true for a file that was
found in a folder or an archive.
"""

import codecs
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import cached_property
from itertools import product
from pathlib import PurePath, PurePosixPath
from typing import Any, BinaryIO, Final

from berth.manifests.documents import decoded, documents
from berth.manifests.faults import Fault, shown
from berth.manifests.limits import OUT_OF_MEMORY
from berth.manifests.sources import File, files
from berth.manifests.yaml_values import Aliases
from berth_server.kube.memory.errors import IsDumpError, ManifestError
from berth_server.kube.memory.split import split
from berth_server.kube.memory.unpack import JSON, ManifestObject, Unpacker
from berth_server.kube.scheme import Scheme
from berth_server.objects.frozen import Frozen
from berth_server.objects.reports import CORE_EVENTS

_DUMP: Final = re.compile(rb'\s*\{\s*"berthDump"')
_LOG_START: Final = b"\n==== START logs for "
_LOGS: Final = re.compile(
    # Logs without an end match the rest of the file. Otherwise each further start would search it again.
    rb"^==== START logs for (.*) ====\r?$(?:(?s:.*?)(?P<end>==== END logs for \1 ====\r?$)|(?s:.*))",
    re.MULTILINE,
)
_CLOSING_LINE: Final = re.compile(rb"^Cluster info dumped to .*\s*\Z", re.MULTILINE)
"""The line with which `kubectl cluster-info dump` ends its output."""
_BUNDLE_FOLDER: Final = "cluster-resources"
_SHORT_NAMES: Final = {"pvs": "persistentvolumes", "pvcs": "persistentvolumeclaims", "resourcequota": "resourcequotas"}
"""Names of files and folders in a support bundle that differ from the resource's plural."""
_SHOWN: Final = 3
_PROGRESS_EVERY: Final = 1000
_TYPE_FIELD: Final = re.compile(r"""\b(apiVersion|kind)["']?\s*:[ \t"']*([^\s"',}]+)""")
_TYPE_LINE: Final = re.compile(r"""^\ufeff?([ \t-]*)([{\[].*|["']?(?:apiVersion|kind)\b.*)""", re.MULTILINE)
"""A line that starts with `apiVersion` or `kind`, or with a bracket, inside which indentation tells nothing.

Group 1 is the indentation, and group 2 the rest of the line.
"""


class Damage:
    """Guesses from the text of a document that does not parse whether Berth needs its objects.

    An instance serves one file. In doubt, the objects count as needed.
    """

    def __init__(self, file: File, unpacker: Unpacker) -> None:
        self._file = file
        self._unpacker = unpacker

    def may_be_needed(self, fault: Fault) -> bool | None:
        """Return whether the fault may hide an object that Berth needs, or None if there is no sign of any object."""
        if fault.text:  # the text of the damaged document, if the parser could tell where it is
            # If the last document is damaged, the file may be truncated, and may have lost objects of any type in it.
            is_last = self._file.data.endswith(fault.text.encode())
            types = _own_types(fault.text)
            if types:
                return self._needs(types) or (is_last and self._has_needed_types)
        return True if self._mentions_a_kind else None

    def _needs(self, types: set[tuple[str, str]]) -> bool:
        return any(self._unpacker.may_need(api_version, kind) for api_version, kind in types)

    @cached_property
    def _has_needed_types(self) -> bool:
        return self._needs(_own_types(self._file.data.decode(errors="replace")))

    @cached_property
    def _mentions_a_kind(self) -> bool:
        """Whether the file's text anywhere looks like a list of objects, or names a kind that Berth watches."""
        kinds = "|".join(map(re.escape, self._unpacker.scheme.followed))
        pattern = rf"(?i)kind\W+(?:List|(?:{kinds})(?:List)?)\b|apiVersion\W+[\w./]+\W+items\b"
        # Without its zero bytes, ASCII text in UTF-16 matches too.
        return re.search(pattern.encode(), self._file.data.replace(b"\0", b"")) is not None


def _own_types(text: str) -> set[tuple[str, str]]:
    """Return each (apiVersion, kind) that the outermost objects may have. Deeper fields are references."""
    # The values of `apiVersion` and of `kind` that appear at each indentation.
    levels: dict[int, dict[str, list[str]]] = {}
    for line in _TYPE_LINE.finditer(text):
        indentation, rest = line.groups()
        for field, value in _TYPE_FIELD.findall(rest):
            levels.setdefault(len(indentation), {"apiVersion": [], "kind": []})[field].append(value)
    if not levels:
        return set()
    outer, *inner = (levels[depth] for depth in sorted(levels))
    # kubectl prints the kind of a list after its items. If it is there, no item is cut off, so the types of the
    # items are what counts.
    if outer["kind"] == ["List"] and inner and text.rfind("List") > text.rfind("apiVersion"):
        outer = inner[0]
    versions = outer["apiVersion"]
    kinds = outer["kind"]
    # Some object has no apiVersion.
    if len(versions) < len(kinds):
        versions.append("")
    return set(product(set(versions), set(kinds)))


class LoadReporter(Frozen):
    """The callbacks of a load: `progress` gets a line about the current step, and `note` a remark for the user."""

    progress: Callable[[str], None] = lambda _line: None
    note: Callable[[str], None] = lambda _line: None


class BundleReader:
    """Reads the sources of one cluster. A source is one value of `--cluster`: a file, a folder, an archive or `-`."""

    def __init__(self, scheme: Scheme, reporter: LoadReporter) -> None:
        self.scheme = scheme
        self.reporter = reporter
        self._damaged: list[str] = []
        """The problems of the damaged objects that were skipped in the current source."""
        self.unpacker = Unpacker(scheme, self._damaged.append)
        self._count = 0
        self._aliases = Aliases()

    def read(self, source: str, stdin: BinaryIO | None, *, alone: bool) -> Iterator[list[ManifestObject]]:
        """Yield a list of objects for each file of a source. Raises ManifestError.

        `alone` means that there is no other source. Only then is a file from `berth dump` reported as IsDumpError.
        """
        skipped: list[str] = []
        names = []
        for file in files(source, stdin, skip=skipped.append):
            if isinstance(file, Fault):
                raise ManifestError(str(file))
            if not file.is_member and _DUMP.match(file.data):
                cannot_merge = ManifestError(f"{shown(file.name)}: only manifests can be merged; give --cluster once")
                raise IsDumpError(file) if alone else cannot_merge
            names.append(PurePath(file.name))
            try:
                yield list(self._counted(file, self._objects(_without_logs(_as_utf8(file)), skipped)))
            except MemoryError:
                raise ManifestError(f"{shown(file.name)}: {OUT_OF_MEMORY}") from None
        if skipped:
            self.reporter.note(_skipped_note(list(dict.fromkeys(skipped))))
        if self._damaged:
            what = "1 damaged object" if len(self._damaged) == 1 else f"{len(self._damaged):,} damaged objects"
            self.reporter.note(f"skipped {what} that Berth does not need: {self._damaged[0]}")
            self._damaged.clear()
        if _is_partial_cluster_info(names):
            self.reporter.note(
                f"{shown(source)} has the Pods of at most two namespaces, so Nodes may seem emptier than they are; "
                "run `kubectl cluster-info dump` with --all-namespaces"
            )

    def _counted(self, file: File, objects: Iterable[ManifestObject]) -> Iterator[ManifestObject]:
        for listed in objects:
            self._count += 1
            if not self._count % _PROGRESS_EVERY:
                self.reporter.progress(f"reading {PurePath(file.name).name}: {self._count:,} objects")
            yield listed

    def _objects(self, file: File, skipped: list[str]) -> Iterator[ManifestObject]:
        """Yield the objects of one file. Add the file's name to `skipped` if a document is not a Kubernetes object."""
        implied = self._implied(file) if file.is_member else {}
        if values := split(file, self._aliases, self.reporter.progress):
            for number, value in enumerate(values, 1):
                yield from self.unpacker.unpack(f"{shown(file.name)}: document {number}", value, implied)
            return
        # The fast path does not know this file's layout, so use the full parser.
        is_empty = True
        damage = Damage(file, self.unpacker)
        for document in documents(
            file.name, file.data, json_only=file.is_json, unique_keys=False, aliases=self._aliases
        ):
            is_empty = False
            if not isinstance(document, Fault):
                value = self._with_kind(document.value, file)
                if file.is_member and not self._has_objects(value, implied):
                    skipped.append(file.name)
                else:
                    yield from self.unpacker.unpack(document.where, value, implied)
                continue
            # The document is damaged. `is_needed` is None if nothing suggests that it has Kubernetes objects at all.
            is_needed = self.scheme.is_needed(implied.get("kind", "")) or damage.may_be_needed(document)
            if is_needed is None and file.is_member:
                skipped.append(file.name)
            elif is_needed is False:
                self._damaged.append(str(document))
            else:
                raise ManifestError(str(document))
        if is_empty and file.is_member:
            skipped.append(file.name)

    def _implied(self, file: File) -> JSON:
        """Return the kind that a file's path in a support bundle implies. Older bundles omit it from the objects."""
        _, in_bundle, below = f"/{file.name}".rpartition(f"/{_BUNDLE_FOLDER}/")
        # The path is `cluster-resources/nodes.json` or `cluster-resources/pods/NAMESPACE.json`.
        kind = self._kind_named(re.split(r"[/.]", below)[0]) if in_bundle and below.count("/") <= 1 else ""
        return {"kind": kind} if kind else {}

    def _kind_named(self, plural: str) -> str:
        """Return the kind for a name such as `pods` or `pvcs`, or "" if Berth reads no such resource."""
        plural = plural.replace("-", "")
        plural = _SHORT_NAMES.get(plural, plural)
        apis = (CORE_EVENTS, *(followed.api for followed in self.scheme.followed.values()))
        return next((api.name for api in apis if api.plural == plural), "")

    def _with_kind(self, value: Any, file: File) -> Any:
        """Complete a list of an old `kubectl cluster-info dump`, in which only a link or the file names the kind."""
        match value:
            case {"kind": _}:
                return value
            case {"items": _, "metadata": {"selfLink": str(link)}}:
                path = PurePosixPath(link)
                kind = self._kind_named(path.name)
                # The link is /apis/GROUP/VERSION/PLURAL, or /api/v1/PLURAL for the core group.
                group = path.parts[2] if path.parts[1:2] == ("apis",) and path.parts[2:] else ""
                # Old clusters served some workloads in the group `extensions`.
                is_needed = kind and group in (self.scheme.api(kind).group, "extensions")
                return {**value, "kind": f"{kind}List"} if is_needed else {"kind": "List", "items": []}
            case {"items": _} if kind := self._kind_named(PurePath(file.name).name.partition(".")[0]):
                return {**value, "kind": f"{kind}List"}
        return value

    def _has_objects(self, value: Any, implied: JSON) -> bool:
        """Whether a document looks like a Kubernetes object or a list of objects, and not like other YAML or JSON."""
        if isinstance(value, list):
            if not value:
                return bool(implied)
            objects = (entry for entry in value if isinstance(entry, dict) and "metadata" in entry)
            return any(implied or entry.get("kind") for entry in objects)
        if not isinstance(value, dict) or not isinstance(kind := value.get("kind") or implied.get("kind"), str):
            return False
        metadata = value.get("metadata")
        is_named = isinstance(metadata, dict) and "name" in metadata
        return is_named or "items" in value or value.get("kind") in self.scheme.followed or kind == "List"


def _as_utf8(file: File) -> File:
    """Convert the UTF-16 that Windows PowerShell writes. If that fails, the parser reports the error later."""
    if not file.data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return file
    try:
        return replace(file, data=decoded(file.data).encode())
    except UnicodeDecodeError:
        return file


def _without_logs(file: File) -> File:
    """Remove the container logs that `kubectl cluster-info dump` prints between its lists, and its closing line.

    The logs become empty lines, so that errors have the line numbers of the original file.
    """
    data = file.data
    # Search only the last kilobyte.
    if closing_line := _CLOSING_LINE.search(data, max(len(data) - 1024, 0)):
        data = data[: closing_line.start()]
    if _LOG_START in data:
        data = _LOGS.sub(lambda logs: b"\n" * logs[0].count(b"\n") if logs["end"] else logs[0], data)
    return replace(file, data=data)


def _is_partial_cluster_info(paths: list[PurePath]) -> bool:
    """Whether the files are from `kubectl cluster-info dump` for its default namespaces."""
    # The command writes this file for each namespace, by default only for kube-system and the current one.
    namespaces = {path.parent.name for path in paths if path.stem == "replication-controllers"}
    return "kube-system" in namespaces and len(namespaces) <= 2


def _skipped_note(names: list[str]) -> str:
    more = f" and {len(names) - _SHOWN:,} more" if len(names) > _SHOWN else ""
    what = "1 file that is" if len(names) == 1 else f"{len(names):,} files that are"
    return shown(f"skipped {what} not Kubernetes objects: {', '.join(names[:_SHOWN])}{more}")
