"""Reads large files one object at a time, straight into the structs that Berth needs.

Programs write such files, so their objects get the checks of objects from an API server, and the last of two equal
JSON keys wins, as in kubectl. Anything unusual goes to `unpack`, which handles it or words the error.
"""

import codecs
import re
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import PurePath
from typing import Any, Final

import msgspec

from berth.manifests.block_yaml import UnusualError, block_value
from berth.manifests.documents import documents
from berth.manifests.faults import Fault, UnreadableError, shown
from berth.manifests.limits import is_dense
from berth.manifests.sources import File
from berth.manifests.yaml_values import Aliases, yaml_value
from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.unpack import JSON, ManifestObject, Unpacker
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import parse_time

LARGE: Final = 2**18
"""The size in bytes from which a file is read here."""
_PIECE: Final = 2**20
_TYPE_FIRST: Final = re.compile(rb'\{\s*"apiVersion": ?"([\w./-]+)",\s*"kind": ?"(\w+)"')
"""kubectl prints these fields first, which saves a pass over the object."""
_SEPARATOR: Final = re.compile(rb"^---\n", re.MULTILINE)
_ITEMS: Final = re.compile(rb"^items:\n(?=- )", re.MULTILINE)
_OTHER_BREAKS: Final = (b"\r", b"\n...", b"\n--- ", b"\n---\t", *(each.encode() for each in "\x85\u2028\u2029\ufeff"))
"""These may start a line or a document in ways that only the full parser knows."""
_UNINDENTED: Final = re.compile(rb"\n(?=[^ \n])")
_BETWEEN: Final = re.compile(rb"\n(?=\{)")


class _Head(msgspec.Struct, rename="camel", gc=False):
    api_version: str | None = None
    kind: str | None = None
    items: list[msgspec.Raw] | msgspec.UnsetType | None = msgspec.UNSET


_heads: Final = msgspec.json.Decoder(_Head)
_resources: Final = msgspec.json.Decoder(Resource)


def bulk_objects(
    file: File, unpacker: Unpacker, implied: JSON, progress: Callable[[str], None]
) -> Iterator[ManifestObject] | None:
    """Return the objects of a file, or None if it is small or is not a sequence of objects and lists."""
    if len(file.data) < LARGE or is_dense(file.data) or not _is_utf8(file.data):
        return None
    values = _json_values(file.data)
    if values is None and not file.is_json:
        values = _yaml_values(file, progress)
    if values is None or not all(head.kind for head, _ in values):
        return None
    if file.is_member and any(head.items is msgspec.UNSET for head, _ in values):
        return None  # it may be no Kubernetes object
    return _Reader(unpacker).objects(shown(file.name), values, implied)


def _is_utf8(data: bytes) -> bool:
    if data.isascii():
        return True
    try:
        for _ in codecs.iterdecode((data[at : at + _PIECE] for at in range(0, len(data), _PIECE)), "utf-8"):
            pass
    except UnicodeDecodeError:
        return False
    return True


def _json_values(data: bytes) -> list[tuple[_Head, msgspec.Raw]] | None:
    """Split JSON into its top-level objects, without copying. Each of several objects must start a line."""
    view = memoryview(data)[len(codecs.BOM_UTF8) if data.startswith(codecs.BOM_UTF8) else 0 :]
    try:
        try:
            return [(_heads.decode(view), msgspec.Raw(view))]
        except msgspec.DecodeError as error:
            if "trailing characters" not in str(error):
                raise
        ends = [*(each.start() for each in _BETWEEN.finditer(view)), len(view)]
        parts = (view[start:end] for start, end in zip([0, *ends], ends, strict=False))
        return [(_heads.decode(each), msgspec.Raw(each)) for each in parts]
    except (msgspec.DecodeError, RecursionError):
        return None


def _yaml_values(file: File, progress: Callable[[str], None]) -> list[tuple[_Head, msgspec.Raw]] | None:
    """Convert YAML in kubectl's layout to JSON, one object at a time. Return None for any other layout."""
    data = file.data.replace(b"\r\n", b"\n") if b"\r" in file.data else file.data
    if any(each in data for each in _OTHER_BREAKS):
        return None
    aliases = Aliases()

    def encoded(start: int, end: int, *, is_item: bool = False) -> msgspec.Raw:
        progress(f"parsing {PurePath(file.name).name}: {100 * start // len(data)}%")
        value = _yaml(data[start:end].decode(), aliases)
        return msgspec.Raw(msgspec.json.encode(value[0] if is_item else value))

    values = []
    bounds = [0, *(at for each in _SEPARATOR.finditer(data) for at in each.span()), len(data)]
    try:
        for start, end in zip(bounds[::2], bounds[1::2], strict=True):
            if (items := _ITEMS.search(data, start, end)) is None:
                if start < end:
                    source = encoded(start, end)
                    values.append((_heads.decode(source), source))
                continue
            starts = [items.end()]
            for each in _UNINDENTED.finditer(data, items.end(), end):
                starts.append(each.end())
                if not data.startswith(b"- ", each.end()):
                    break
            else:
                starts.append(end)
            rest = _yaml((data[start : items.start()] + b"items: []\n" + data[starts[-1] : end]).decode(), aliases)
            head = _heads.decode(msgspec.json.encode(rest))
            if not (head.kind or "").endswith("List") or head.items != []:
                return None
            head.items = [encoded(*each, is_item=True) for each in pairwise(starts)]
            values.append((head, msgspec.Raw()))
    except (UnreadableError, msgspec.MsgspecError, UnicodeError, OverflowError):
        return None  # for example, an alias of an anchor in another item
    return values


def _yaml(text: str, aliases: Aliases) -> Any:
    try:
        return block_value(text, aliases)
    except UnusualError:
        return yaml_value(text, aliases)


class _Reader:
    def __init__(self, unpacker: Unpacker) -> None:
        self._unpacker = unpacker
        self._kinds: dict[tuple[Any, Any], tuple[str, JSON, bool] | None] = {}

    def objects(self, name: str, values: list[tuple[_Head, msgspec.Raw]], implied: JSON) -> Iterator[ManifestObject]:
        for number, (head, source) in enumerate(values, 1):
            where = f"{name}: document {number}"
            if head.items is msgspec.UNSET or not (head.kind or "").endswith("List"):
                yield from self._one(where, source, implied)
                continue
            of_items = self._unpacker.item_type({"apiVersion": head.api_version, "kind": head.kind}, implied)
            for index, item in enumerate(head.items or ()):
                yield from self._one(f"{where}, items[{index}]", item, of_items)

    def _one(self, where: str, source: msgspec.Raw, implied: JSON) -> Iterator[ManifestObject]:
        try:
            found = self._decoded(where, source, implied)
        except (ValueError, msgspec.DecodeError, RecursionError):
            found = None
        if found is not None:
            yield found
            return
        values = list(documents("", bytes(source), json_only=True))
        if values and isinstance(values[0], Fault):
            raise ManifestError(f"{where}: {values[0].problem}")
        yield from self._unpacker.unpack(where, getattr(values[0], "value", None) if values else None, implied)

    def _decoded(self, where: str, source: msgspec.Raw, implied: JSON) -> ManifestObject | None:
        if first := _TYPE_FIRST.match(source):
            key = first[1].decode(), first[2].decode()
        else:
            head = _heads.decode(source)
            key = head.api_version or implied.get("apiVersion", ""), head.kind or implied.get("kind", "")
        if key not in self._kinds:
            self._kinds[key] = self._kind(*key)
        if (known := self._kinds[key]) is None:
            return None
        kind, type_meta, is_namespaced = known
        decoder = self._unpacker.scheme.decoder
        is_read = kind in decoder
        resource = decoder.decode(kind, source) if is_read else _resources.decode(source)
        metadata = resource.metadata
        created = metadata.creation_timestamp or ""
        if not metadata.name or (metadata.namespace and not is_namespaced):
            return None
        if created and not metadata.resource_version and not parse_time(created):
            return None
        namespace, name, uid = metadata.namespace or "default" * is_namespaced, metadata.name, metadata.uid
        heartbeat = is_read and self._unpacker.scheme.followed[kind].heartbeat(resource)
        verbatim = Verbatim(kind, type_meta, source, namespace, name, uid, created, resource if is_read else None)
        return ManifestObject(
            where, kind, namespace, name, uid, created, metadata.resource_version, verbatim, heartbeat or ""
        )

    def _kind(self, api_version: str | None, kind: str | None) -> tuple[str, JSON, bool] | None:
        type_meta = {"apiVersion": api_version, "kind": kind} if api_version else {"kind": kind}
        if not kind or kind.endswith("List") or self._unpacker.misspelling(type_meta):
            return None
        name = self._unpacker.scheme.store_name(type_meta)
        return name, type_meta, self._unpacker.scheme.api(name).namespaced
