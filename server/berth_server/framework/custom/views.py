"""Extracts the values that a plugin declares, and wraps them in the read-only views of `berth.plugins`.

A view is built from the extracted values alone, and the same values are the cache key. A plugin therefore cannot read
anything that its cached answers do not depend on.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Any, Final, NoReturn

import numpy as np
from numpy.typing import NDArray

from berth.plugins import Reads
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.timestamps import instant

Values = tuple[Hashable, ...]
"""The declared values of an item or a candidate, in a fixed order. A missing label or annotation is None."""
_NONE: Final[Mapping[str, str]] = {}
_ITEM_FIELDS: Final = ("name", "namespace", "priority", "created")


class UndeclaredReadError(Exception):
    """A plugin read something that is not in its `Reads`. It is no KeyError, so that `Mapping.get` cannot hide it."""


class _Keyed(Mapping[str, Any]):
    """The values of the declared keys. Keys whose value is None are absent."""

    __slots__ = ("_field", "_values")

    def __init__(self, field: str, values: dict[str, Any]) -> None:
        self._field, self._values = field, values

    def __getitem__(self, key: str) -> Any:
        if key not in self._values:
            raise UndeclaredReadError(f"add {key!r} to Reads({self._field}=[...])")
        value = self._values[key]
        if value is None:
            raise KeyError(key)
        return value

    def __iter__(self) -> Iterator[str]:
        if not self._values:
            raise UndeclaredReadError(f"list the keys to read in Reads({self._field}=[...])")
        return (key for key, value in self._values.items() if value is not None)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __repr__(self) -> str:
        return repr({key: value for key, value in self._values.items() if value is not None})


class _View:
    """An Item or a Candidate of `berth.plugins`. It has only the declared attributes."""

    SUBJECT = ""
    OPTIONAL: tuple[str, ...] = ()

    def __init__(self, attributes: dict[str, Any]) -> None:
        self.__dict__.update(attributes)

    def __getattr__(self, name: str) -> NoReturn:
        if name in self.OPTIONAL:
            raise UndeclaredReadError(f"set Reads({self.SUBJECT}_{name}=True)")
        raise AttributeError(f"{self.SUBJECT} has no attribute {name!r}")

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"{self.SUBJECT} is read-only")

    def __delattr__(self, name: str) -> NoReturn:
        raise AttributeError(f"{self.SUBJECT} is read-only")

    def __repr__(self) -> str:
        return f"{self.SUBJECT.title()}({', '.join(f'{key}={value!r}' for key, value in self.__dict__.items())})"


class _ItemView(_View):
    SUBJECT, OPTIONAL = "item", _ITEM_FIELDS


class _CandidateView(_View):
    SUBJECT, OPTIONAL = "candidate", ("name",)


class _CandidatesView(_CandidateView):
    __slots__ = ("_count",)
    _count: int

    def __init__(self, attributes: dict[str, Any], count: int) -> None:
        super().__init__(attributes)
        object.__setattr__(self, "_count", count)

    def __len__(self) -> int:
        return self._count


def item_values(reads: Reads) -> Callable[[Item], Values]:
    """Return a function that extracts the declared values of an item."""
    fields = ["arrival" if name == "created" else name for name in _ITEM_FIELDS if getattr(reads, f"item_{name}")]
    labels, annotations, requests = reads.item_labels, reads.item_annotations, reads.item_requests

    def extract(item: Item) -> Values:
        values: list[Hashable] = [item.kind]
        if fields:
            values += [getattr(item, name) for name in fields]
        if labels:
            values += map(item.labels.get, labels)
        if annotations:
            values += map((item.annotations or _NONE).get, annotations)
        if requests:
            asked = dict(item.requests)
            values += [asked.get(resource, 0) for resource in requests]
        return tuple(values)

    return extract


def item_view(reads: Reads, values: Values) -> Any:
    """Return the `berth.plugins.Item` that shows these `item_values`."""
    rest: Iterator[Any] = iter(values)
    attributes = {"kind": next(rest)} | {name: next(rest) for name in _ITEM_FIELDS if getattr(reads, f"item_{name}")}
    if reads.item_created:
        attributes["created"] = instant(attributes["created"])
    return _ItemView(attributes | _mappings(reads, "item", ("labels", "annotations", "requests"), rest))


def candidate_values(reads: Reads, candidate: Candidate) -> Values:
    """Return the declared name, labels and annotations of a candidate."""
    return (
        *((candidate.name,) if reads.candidate_name else ()),
        *map((candidate.labels or _NONE).get, reads.candidate_labels),
        *map((candidate.annotations or _NONE).get, reads.candidate_annotations),
    )


def candidate_view(reads: Reads, values: Sequence[Any]) -> Any:
    """Return a `berth.plugins.Candidate`. `values` are the `candidate_values`, then the capacities, then the use."""
    return _CandidateView(_candidate_attributes(reads, values))


def candidates_view(reads: Reads, columns: Sequence[NDArray[np.generic]], count: int) -> Any:
    """Return a `berth.plugins.Candidates`. `columns` has one array for each value of `candidate_view`."""
    for column in columns:
        column.flags.writeable = False
    return _CandidatesView(_candidate_attributes(reads, columns), count)


def _candidate_attributes(reads: Reads, values: Sequence[Any]) -> dict[str, Any]:
    rest = iter(values)
    named = {"name": next(rest)} if reads.candidate_name else {}
    return named | _mappings(reads, "candidate", ("labels", "annotations", "capacity", "used"), rest)


def _mappings(reads: Reads, subject: str, names: Sequence[str], rest: Iterator[Any]) -> dict[str, _Keyed]:
    found = {}
    for name in names:
        field = f"{subject}_{name}"
        found[name] = _Keyed(field, dict(zip(getattr(reads, field), rest, strict=False)))
    return found
