"""Guesses what a document that does not parse has contained, to decide whether the load may go on without it.

A syntax error in a ConfigMap usually gives only a note. In a Pod it fails the load, because the Pod's Node would seem
emptier than it is. The guess rests on the lines with `apiVersion` and `kind`. In doubt, the objects count as needed.
"""

import re
from collections import defaultdict
from enum import Enum, auto
from functools import cached_property
from itertools import product
from typing import Final

from berth.manifests.faults import Fault
from berth.manifests.sources import File
from berth_server.kube.memory.misspellings import may_need_type
from berth_server.kube.scheme import Scheme

_TYPE_FIELD: Final = re.compile(r"""\b(apiVersion|kind)["']?\s*:[ \t"']*([^\s"',}]+)""")
_TYPE_LINE: Final = re.compile(r"""^\ufeff?([ \t-]*)([{\[].*|["']?(?:apiVersion|kind)\b.*)""", re.MULTILINE)
"""A line that starts with `apiVersion` or `kind`, or with a bracket, inside which indentation tells nothing.

Group 1 is the indentation, and group 2 the rest of the line.
"""


class LostContent(Enum):
    """What a damaged document may have contained."""

    NEEDED_OBJECTS = auto()
    UNNEEDED_OBJECTS = auto()
    NO_OBJECTS = auto()
    """Nothing suggests that it had Kubernetes objects at all."""


class Damage:
    """Assesses the damaged documents of one file."""

    def __init__(self, file: File, scheme: Scheme) -> None:
        self._file = file
        self._scheme = scheme

    def assess(self, fault: Fault) -> LostContent:
        """Return what is lost if the document with this fault is skipped."""
        document = fault.text  # empty if the parser could not tell where the document is
        types = _outermost_types(document) if document else set()
        if not types:
            return LostContent.NEEDED_OBJECTS if self._file_mentions_a_kind else LostContent.NO_OBJECTS
        if self._is_any_needed(types):
            return LostContent.NEEDED_OBJECTS

        # If the last document is damaged, the file may be truncated, and may have lost objects of any type in it.
        is_last_document = self._file.data.endswith(document.encode())
        if is_last_document and self._file_has_needed_types:
            return LostContent.NEEDED_OBJECTS
        return LostContent.UNNEEDED_OBJECTS

    def _is_any_needed(self, types: set[tuple[str, str]]) -> bool:
        return any(may_need_type(self._scheme, api_version, kind) for api_version, kind in types)

    @cached_property
    def _file_has_needed_types(self) -> bool:
        text = self._file.data.decode(errors="replace")
        return self._is_any_needed(_outermost_types(text))

    @cached_property
    def _file_mentions_a_kind(self) -> bool:
        """Whether the file's text anywhere looks like a list of objects, or names a kind that Berth watches."""
        watched_kinds = "|".join(re.escape(kind) for kind in self._scheme.followed)
        kind_field = rf"kind\W+(?:List|(?:{watched_kinds})(?:List)?)\b"  # such as `kind: PodList`
        start_of_list = r"apiVersion\W+[\w./]+\W+items\b"
        pattern = f"(?i){kind_field}|{start_of_list}".encode()
        # Without its zero bytes, ASCII text in UTF-16 matches too.
        data = self._file.data.replace(b"\0", b"")
        return re.search(pattern, data) is not None


class _TypeFields:
    """The values of `apiVersion` and of `kind` that appear at one indentation."""

    def __init__(self) -> None:
        self.api_versions: list[str] = []
        self.kinds: list[str] = []

    def possible_types(self) -> set[tuple[str, str]]:
        """Return every (apiVersion, kind) pair, because it is unknown which values belong to one object."""
        api_versions = set(self.api_versions)
        if len(self.api_versions) < len(self.kinds):
            api_versions.add("")  # some object has no apiVersion
        return set(product(api_versions, set(self.kinds)))


def _outermost_types(text: str) -> set[tuple[str, str]]:
    """Return each (apiVersion, kind) that the outermost objects may have. Deeper fields are references."""
    levels = _type_fields_by_level(text)
    if not levels:
        return set()
    outermost, *deeper = levels
    # kubectl prints the kind of a list after its items. If it is there, no item is cut off, so the types of the
    # items are what counts.
    is_whole_list = outermost.kinds == ["List"] and text.rfind("List") > text.rfind("apiVersion")
    if is_whole_list and deeper:
        return deeper[0].possible_types()
    return outermost.possible_types()


def _type_fields_by_level(text: str) -> list[_TypeFields]:
    """Return the fields of each indentation that has any, the least indented first."""
    by_indentation = defaultdict[int, _TypeFields](_TypeFields)
    for line in _TYPE_LINE.finditer(text):
        indentation, rest = line.groups()
        for field, value in _TYPE_FIELD.findall(rest):
            level = by_indentation[len(indentation)]
            if field == "kind":
                level.kinds.append(value)
            else:
                level.api_versions.append(value)
    return [by_indentation[width] for width in sorted(by_indentation)]
