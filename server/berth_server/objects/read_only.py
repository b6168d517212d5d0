"""Dataclasses for the immutable records that cannot be `Frozen`, because they need options of `dataclasses.field`."""

from dataclasses import dataclass, field
from typing import TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def read_only(cls: type[T]) -> type[T]:
    """Make a dataclass that is frozen for the type checker only. Building a frozen one takes five times as long."""
    return dataclass(slots=True, unsafe_hash=True)(cls)
