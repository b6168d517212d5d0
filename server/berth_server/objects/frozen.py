"""The bases of the server's records: `Frozen`, and `Mutable` for those that change.

Python compiles six methods for each frozen dataclass, and hundreds of them would take a third of a short command's
time. A msgspec struct compiles nothing, and its instances are faster to build and to compare.

A field that a redacted dump must not show has a mark: `labels: dict = field(metadata=PSEUDONYM)`.
"""

from dataclasses import Field, dataclass, field, fields, make_dataclass
from functools import cache
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, TypeVar, dataclass_transform

import msgspec
from msgspec import NODEFAULT, structs

_DATACLASS_PARAMS: Final = SimpleNamespace(repr=False)
"""`pprint` reads this of every object that has dataclass fields."""

T = TypeVar("T")


class _DataclassFields:
    """A descriptor that builds `__dataclass_fields__` on first use, for `dataclasses.replace` and `fields`."""

    def __get__(self, _record: object, cls: type) -> dict[str, Field[Any]]:
        return _dataclass_fields(cls)


@cache
def _dataclass_fields(cls: type) -> dict[str, Field[Any]]:
    """Return a struct's fields as `dataclasses.Field` objects by name, taken from a dataclass with the same fields."""
    declared = []
    for each in structs.fields(cls):
        defaults: dict[str, Any] = {"default": each.default, "default_factory": each.default_factory}
        given = {name: value for name, value in defaults.items() if value is not NODEFAULT}
        declared.append((each.name, each.type, field(**given)))
    # Without a docstring, `dataclass` would spend most of its time on making one.
    equivalent = make_dataclass(cls.__name__, declared, namespace={"__doc__": "-"}, init=False, repr=False, eq=False)
    return {each.name: each for each in fields(equivalent)}


@dataclass_transform(frozen_default=True, field_specifiers=(msgspec.field,))
class Frozen(msgspec.Struct, frozen=True):
    """A record that compares, hashes and prints as a frozen dataclass does, and works with `replace` and `fields`.

    Declare a default factory with `msgspec.field`. Use a dataclass for a record that needs another option of
    `dataclasses.field`, or whose annotations name a class that only the type checker imports.
    """

    if not TYPE_CHECKING:
        __dataclass_fields__ = _DataclassFields()
        __dataclass_params__ = _DATACLASS_PARAMS

    def __hash__(self) -> int:
        # msgspec also hashes the address of the class. The order of a set would then differ between seeded runs.
        return hash(structs.astuple(self))


class Mutable(msgspec.Struct):
    """Like `Frozen`, but its fields can be assigned. With `eq=False`, it compares and hashes by identity."""

    if not TYPE_CHECKING:
        __dataclass_fields__ = _DataclassFields()
        __dataclass_params__ = _DATACLASS_PARAMS


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def read_only(cls: type[T]) -> type[T]:
    """Make a dataclass that is frozen for the type checker only. Building a frozen one takes five times as long.

    It is for the immutable records that cannot be `Frozen`, because they need options of `dataclasses.field`.
    """
    return dataclass(slots=True, unsafe_hash=True)(cls)


PSEUDONYM: Final = {"redact": "pseudonym"}
"""Every string in the field is replaced with a pseudonym, and equal strings get the same pseudonym.

Scheduling decisions may therefore only compare these strings for equality.
"""
OMITTED: Final = {"redact": "omitted"}
"""The field is left out. It must have a default, and no decision may read it."""
