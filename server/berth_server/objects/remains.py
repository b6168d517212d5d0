"""Salvages an object that has fields of the wrong type, by removing those fields.

One bad field must not hide the capacity that a Pod uses. msgspec names the first bad field in its error, as in
``Expected `str`, got `int` - at `$.spec.containers[0].name` ``. That field is removed and the object is decoded again,
until msgspec accepts the rest.
"""

import re
from typing import Any, Final

import msgspec

from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Resource

_Path = list[str | int]
"""The keys and indexes that lead to a field, such as ["spec", "containers", 0, "name"]."""
_PATH_IN_ERROR: Final = re.compile(r" - at `\$(?P<path>\.[^`]*)`$")
_PATH_STEP: Final = re.compile(r"\.(?P<field>\w+)|\[(?P<index>[0-9]+)\]")
_MAX_REMOVALS: Final = 64
"""Each removal costs one more decoding of the object."""
_MAX_SINGLE_REMOVALS: Final = _MAX_REMOVALS // 2
"""After this many fields, whole sections are removed. An object may have a fault in each of its 500 entries."""
_SECTION_DEPTH: Final = 2
"""The length of the path of a section, such as `spec.containers`."""


class Remains(Frozen):
    """What can be read of an object that has fields of the wrong type."""

    resource: Resource
    """The object without those fields."""
    lost: tuple[str, ...]
    """The paths of the removed fields, without the indexes of lists, such as `spec.containers.name`."""

    def lacks(self, *paths: str) -> bool:
        """Whether one of these fields is lost, alone or with a field that contains it."""
        return any(_is_within_any(path, self.lost) for path in paths)

    def lacks_part_of(self, *paths: str) -> bool:
        """Whether one of these fields is lost, or any field inside one."""
        if self.lacks(*paths):
            return True
        return any(_is_within_any(lost_path, paths) for lost_path in self.lost)


def _is_within_any(path: str, outer_paths: tuple[str, ...]) -> bool:
    """Whether a dotted path is one of `outer_paths` or lies below one, as `spec.containers` lies below `spec`."""
    return any(f"{path}.".startswith(f"{outer}.") for outer in outer_paths)


def salvage(decoder: "msgspec.json.Decoder[Resource]", data: bytes) -> Remains | None:
    """Remove each field that the decoder rejects, until it accepts the rest. Return None if it never does."""
    content = msgspec.json.decode(data)
    lost: list[str] = []
    while len(lost) < _MAX_REMOVALS:
        try:
            resource = decoder.decode(msgspec.json.encode(content))
            resource.detach()  # copies the raw fields out of the input buffer
        except msgspec.ValidationError as error:
            path = _path_of_rejected_field(str(error))
        else:
            return Remains(resource, tuple(lost))

        if not path:
            return None
        if len(lost) >= _MAX_SINGLE_REMOVALS:
            path = path[:_SECTION_DEPTH]
        _remove_field(content, path)
        lost.append(_format_without_indexes(path))
    return None


def _path_of_rejected_field(message: str) -> _Path:
    """Return the path of the innermost field that an error message names. It is empty if the message names none."""
    found = _PATH_IN_ERROR.search(message)
    if found is None:
        return []
    # msgspec writes `[...]` for the key of a map, so the path ends at the map.
    text, _, _inside_map = found["path"].partition("[...]")
    path: _Path = [step["field"] or int(step["index"]) for step in _PATH_STEP.finditer(text)]

    # A path that ends at an entry of a list is cut back to the field that has the list.
    while path and isinstance(path[-1], int):
        path.pop()
    return path


def _remove_field(content: Any, path: _Path) -> None:
    *steps_to_parent, field = path
    parent = content
    for step in steps_to_parent:
        parent = parent[step]
    del parent[field]


def _format_without_indexes(path: _Path) -> str:
    return ".".join(step for step in path if isinstance(step, str))
