"""Tells from the text of a document that does not parse whether Berth may need it. In doubt, it does."""

import re
from functools import cached_property
from itertools import product
from typing import Final

from berth.manifests.faults import Fault
from berth.manifests.sources import File
from berth_server.kube.memory.unpack import Unpacker

_TYPE_FIELD: Final = re.compile(r"""\b(apiVersion|kind)["']?\s*:[ \t"']*([^\s"',}]+)""")
_TYPE_LINE: Final = re.compile(r"""^\ufeff?([ \t-]*)([{\[].*|["']?(?:apiVersion|kind)\b.*)""", re.MULTILINE)
"""A line that starts with such a field, or with a bracket, inside which indentation tells nothing."""


class Damage:
    """Judges the faults of one file."""

    def __init__(self, file: File, unpacker: Unpacker) -> None:
        self._file = file
        self._unpacker = unpacker

    def may_be_needed(self, fault: Fault) -> bool | None:
        """Return whether the fault may hide an object that Berth needs, or None if there is no sign of any object."""
        if fault.text:
            # If the last document is damaged, the file may be truncated, and have lost more of what it has.
            is_last = self._file.data.endswith(fault.text.encode())
            types = _own_types(fault.text)
            if types and not (self._needs(types) or (is_last and self._has_needed_types)):
                return False
            if types:
                return True
        return self._mentions_a_kind or None

    def _needs(self, types: set[tuple[str, str]]) -> bool:
        return any(self._unpacker.may_need(api_version, kind) for api_version, kind in types)

    @cached_property
    def _has_needed_types(self) -> bool:
        return self._needs(_own_types(self._file.data.decode(errors="replace")))

    @cached_property
    def _mentions_a_kind(self) -> bool:
        kinds = "|".join(map(re.escape, self._unpacker.scheme.followed))
        pattern = rf"(?i)kind\W+(?:List|(?:{kinds})(?:List)?)\b|apiVersion\W+[\w./]+\W+items\b"
        return re.search(pattern.encode(), self._file.data.replace(b"\0", b"")) is not None


def _own_types(text: str) -> set[tuple[str, str]]:
    """Return each (apiVersion, kind) that the outermost objects may have. Deeper fields are references."""
    levels: dict[int, dict[str, list[str]]] = {}
    for line in _TYPE_LINE.finditer(text):
        for field, value in _TYPE_FIELD.findall(line[2]):
            levels.setdefault(len(line[1]), {"apiVersion": [], "kind": []})[field].append(value)
    if not levels:
        return set()
    outer, *inner = (levels[depth] for depth in sorted(levels))
    # kubectl prints the kind of a list after its items. If it is there, no item is cut off.
    if outer["kind"] == ["List"] and inner and text.rfind("List") > text.rfind("apiVersion"):
        outer = inner[0]
    versions, kinds = outer["apiVersion"], outer["kind"]
    if len(versions) < len(kinds):
        versions.append("")
    return set(product(set(versions), set(kinds)))
