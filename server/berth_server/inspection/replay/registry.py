"""Maps the record and field names of the dump format to Python classes and attributes.

The format's names are fixed, so that classes can move and be renamed. `app.dump_records` lists the records.
"""

import dataclasses
from collections.abc import Mapping
from dataclasses import MISSING, dataclass, field
from enum import Enum
from typing import Any

import msgspec


@dataclass(frozen=True, slots=True)
class Field:
    """One field of a record, or one member of an enum.

    Attributes:
        attribute: Its name in Python.
        default: Its value when a dump omits it; MISSING if it is required.
        redaction: A mark of `objects.sensitive`, or empty.
    """

    attribute: str
    default: object
    redaction: Mapping[str, str] = field(default_factory=dict)


class Record:
    """A dataclass, struct, named tuple or enum that a dump may contain."""

    def __init__(self, name: str, cls: Any, *, renamed: Mapping[str, str] | None = None, shared: str = "") -> None:
        """Declare a record.

        Args:
            name: The value of `$type` in a dump.
            cls: The class that holds it in memory.
            renamed: The format's name for each attribute or enum member whose Python name differs from it.
            shared: A field whose value many records share. Each such value is written once.
        """
        self.name = name
        self.cls = cls
        self.shared = shared
        self.is_enum = issubclass(cls, Enum)
        self.names = {
            declared.attribute: (renamed or {}).get(declared.attribute, declared.attribute) for declared in _fields(cls)
        }
        self.fields = {self.names[declared.attribute]: declared for declared in _fields(cls)}


class Registry:
    """The allowlist of classes that a dump can contain and that the decoder may construct."""

    def __init__(self, *records: Record) -> None:
        self.by_name = {record.name: record for record in records}
        self.by_class = {record.cls: record for record in records}
        assert len(self.by_name) == len(self.by_class) == len(records), "a name or a class is registered twice"


def _fields(cls: Any) -> list[Field]:
    if issubclass(cls, Enum):
        return [Field(name, MISSING) for name in cls.__members__]
    if dataclasses.is_dataclass(cls):
        return [
            Field(declared.name, _default(declared, MISSING), declared.metadata)
            for declared in dataclasses.fields(cls)
            if declared.init
        ]
    if issubclass(cls, msgspec.Struct):
        return [Field(declared.name, _default(declared, msgspec.NODEFAULT)) for declared in msgspec.structs.fields(cls)]
    return [Field(name, cls._field_defaults.get(name, MISSING)) for name in cls._fields]


def _default(declared: Any, unset: object) -> object:
    if declared.default_factory is not unset:
        return declared.default_factory()
    return MISSING if declared.default is unset else declared.default
