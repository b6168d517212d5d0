"""Splits a file into the raw JSON of its objects, without building Python objects for the whole file.

This fast path takes a fraction of the time and memory of a full parse. It knows only the layouts that programs such as
kubectl write. For any other file `split` returns None, and `bundles` calls `berth.manifests.documents`, which parses
the file or reports the error.
"""

import codecs
import re
from collections.abc import Callable
from itertools import pairwise
from pathlib import PurePath
from typing import Any, Final

import msgspec

from berth.manifests.block_lines import UnusualError
from berth.manifests.block_yaml import block_value
from berth.manifests.faults import UnreadableError
from berth.manifests.limits import is_dense
from berth.manifests.sources import File
from berth.manifests.yaml_values import Aliases, yaml_value

_PIECE: Final = 2**20
"""The bytes that are checked for UTF-8 at a time, so that a large file is never decoded whole."""
_SEPARATOR: Final = re.compile(rb"^---\n", re.MULTILINE)
_ITEMS: Final = re.compile(rb"^items:\n(?=- )", re.MULTILINE)
_OTHER_BREAKS: Final = (b"\r", b"\n...", b"\n--- ", b"\n---\t", *(char.encode() for char in "\x85\u2028\u2029\ufeff"))
"""These may start a line or a document in ways that only the full parser knows."""
_UNINDENTED: Final = re.compile(rb"\n(?=[^ \n])")
_BETWEEN: Final = re.compile(rb"\n(?=\{)")
"""The line break between two top-level JSON objects."""


class _Head(msgspec.Struct, rename="camel", gc=False):
    """The type of a document, and its raw `items` if it has that field."""

    api_version: str | None = None
    kind: str | None = None
    items: list[msgspec.Raw] | msgspec.UnsetType | None = msgspec.UNSET

    def as_list(self) -> dict[str, Any] | None:
        """Return the document as a mapping if it is a list of objects, such as a PodList; otherwise None."""
        if self.items is msgspec.UNSET or not (self.kind or "").endswith("List"):
            return None
        return {"apiVersion": self.api_version, "kind": self.kind, "items": self.items}


_heads: Final = msgspec.json.Decoder(_Head)


def split(file: File, aliases: Aliases, progress: Callable[[str], None]) -> list[Any] | None:
    """Return the documents of a file: an object as raw JSON, and a list as a mapping whose `items` are raw JSON.

    Return None if the file is anything but a plain sequence of objects and lists.
    """
    if is_dense(file.data):
        return None  # it has more values in a row than any Kubernetes object, which the full parser reports
    if not _is_utf8(file.data):
        return None
    values = _json_values(file.data)
    if values is None and not file.is_json:
        values = _yaml_values(file, aliases, progress)
    if not values or not all(head.kind for head, _ in values):
        return None
    if file.is_member and any(head.items is msgspec.UNSET for head, _ in values):
        return None  # in a folder or an archive, a document that is not a list may be no Kubernetes object
    return [head.as_list() or source for head, source in values]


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
    bom_length = len(codecs.BOM_UTF8) if data.startswith(codecs.BOM_UTF8) else 0
    view = memoryview(data)[bom_length:]
    try:
        try:
            return [(_heads.decode(view), msgspec.Raw(view))]
        except msgspec.DecodeError as error:
            if "trailing characters" not in str(error):
                raise
        # More follows the first object, so the file has several.
        ends = [*(match.start() for match in _BETWEEN.finditer(view)), len(view)]
        parts = (view[start:end] for start, end in zip([0, *ends], ends, strict=False))
        return [(_heads.decode(part), msgspec.Raw(part)) for part in parts]
    except (msgspec.DecodeError, RecursionError):
        return None


def _yaml_values(
    file: File, aliases: Aliases, progress: Callable[[str], None]
) -> list[tuple[_Head, msgspec.Raw]] | None:
    """Convert YAML in kubectl's layout to JSON, one object at a time. Return None for any other layout."""
    data = file.data.replace(b"\r\n", b"\n") if b"\r" in file.data else file.data
    if any(line_break in data for line_break in _OTHER_BREAKS):
        return None

    def encoded(start: int, end: int, *, is_item: bool = False) -> msgspec.Raw:
        progress(f"parsing {PurePath(file.name).name}: {100 * start // len(data)}%")
        value = _yaml(data[start:end].decode(), aliases)
        # The text of an item starts with "- ", so it parses as a list of one object.
        return msgspec.Raw(msgspec.json.encode(value[0] if is_item else value))

    values = []
    # The start and the end of each document, in turn.
    bounds = [0, *(at for match in _SEPARATOR.finditer(data) for at in match.span()), len(data)]
    try:
        for start, end in zip(bounds[::2], bounds[1::2], strict=True):
            if (items := _ITEMS.search(data, start, end)) is None:
                if start < end:
                    source = encoded(start, end)
                    values.append((_heads.decode(source), source))
                continue
            starts = _starts_of_items(data, items.end(), end)
            # Parse the list without its items first, and then each item alone.
            rest = _yaml((data[start : items.start()] + b"items: []\n" + data[starts[-1] : end]).decode(), aliases)
            head = _heads.decode(msgspec.json.encode(rest))
            if not (head.kind or "").endswith("List") or head.items != []:
                return None
            head.items = [encoded(*span, is_item=True) for span in pairwise(starts)]
            values.append((head, msgspec.Raw()))  # a list needs no source, because its head has the items
    except (UnreadableError, msgspec.MsgspecError, UnicodeError, OverflowError):
        return None  # for example, an alias of an anchor in another item
    return values


def _starts_of_items(data: bytes, first: int, end: int) -> list[int]:
    """Return the offset of each entry of the list that starts at `first`, and then the offset at which it ends."""
    starts = [first]
    for match in _UNINDENTED.finditer(data, first, end):
        starts.append(match.end())
        if not data.startswith(b"- ", match.end()):
            return starts
    return [*starts, end]


def _yaml(text: str, aliases: Aliases) -> Any:
    """Parse YAML with the fast parser for plain block style, or with the full parser if the text needs it."""
    try:
        return block_value(text, aliases)
    except UnusualError:
        return yaml_value(text, aliases)
