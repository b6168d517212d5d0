"""Reads the fields of an input object so that an error can name the file, the line and the field.

For example, `whole.at("spec.leaderWorkerTemplate").number("size", default=1)` returns the size, or raises an InputError
about `spec.leaderWorkerTemplate.size`.
"""

from dataclasses import dataclass
from typing import Any, Final

from berth.application.fields import Findings
from berth.application.model import InputError, Origin
from berth.application.values import get, keys_or_indexes
from berth.manifests.locations import Path

MAX_COUNT: Final = 2**31 - 1


@dataclass(frozen=True, slots=True)
class Scope:
    """A value in an input object, such as its whole body or one Pod template."""

    value: Any
    path: Path
    """Where the value is in the input object."""
    origin: Origin
    """The input object. It knows its file, and collects the caveats."""

    def at(self, dotted: str) -> "Scope":
        """Return the part at a dotted path. "" gives the value None, so a path that a rule omits reads as not set."""
        keys = dotted.split(".")
        return Scope(get(self.value, *keys), (*self.path, *keys), self.origin)

    def error(self, problem: str) -> InputError:
        """Return an error about this part."""
        return InputError(self.origin.say(self.path, problem))

    def number(self, dotted: str, default: int) -> int:
        """Return the count at a dotted path, or `default` if it is not set. Raises InputError."""
        field = self.at(dotted)
        if field.value is None:
            return default
        if type(field.value) is not int or not 0 <= field.value <= MAX_COUNT:
            raise field.error(f"must be an integer from 0 to {MAX_COUNT}")
        return field.value

    def elements(self, dotted: str) -> "list[Scope]":
        """Return the objects in a list or a map, or this part itself if the path is empty. Raises InputError."""
        if not dotted:
            return [self]
        field = self.at(dotted)
        if not isinstance(field.value, list | dict | None):
            raise field.error("must be a list or a map")
        return [Scope(get(field.value, key), (*field.path, key), self.origin) for key in keys_or_indexes(field.value)]

    def with_full_paths(self, findings: Findings) -> Findings:
        """Yield the same findings, with paths that start at the input object and not at this part."""
        for relative_path, problem in findings:
            field = self.at(".".join(str(key) for key in relative_path))
            yield field.path, problem

    def add_caveats_of_set_fields(self, caveat_by_path: dict[str, str]) -> None:
        """Add a caveat to the input object for each of these dotted paths that is set in this part."""
        for path, caveat in caveat_by_path.items():
            if self.at(path).value:
                self.origin.caveats.append(caveat)
