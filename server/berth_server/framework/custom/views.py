"""Extracts the values that a custom plugin declares, and wraps them in the read-only objects that the plugin sees.

Those objects, the `Item` and `Candidate` of `berth.plugins`, are called views here. They are unrelated to `state.view`.

A view is built from the extracted values alone, and the same values are the cache key. A plugin therefore cannot read
anything that its cached answers do not depend on. For example, with `Reads(candidate_labels=["zone"])`, reading
`candidate.labels["rack"]` raises an error that says what to declare.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import count
from typing import Any, Final, NoReturn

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


class _DeclaredMapping(Mapping[str, Any]):
    """A mapping, such as `item.labels`, that has only the declared keys. `field` is the argument of `Reads` for it.

    `positions` has each key's index in `values`. A key whose value is None is declared, but the object does not have
    it.
    """

    __slots__ = ("_field", "_positions", "_values")

    def __init__(self, field: str, positions: Mapping[str, int], values: Sequence[Any]) -> None:
        self._field = field
        self._positions = positions
        self._values = values

    def __getitem__(self, key: str) -> Any:
        position = self._positions.get(key)
        if position is None:
            raise UndeclaredReadError(f"add {key!r} to Reads({self._field}=[...])")
        value = self._values[position]
        if value is None:
            raise KeyError(key)
        return value

    def __iter__(self) -> Iterator[str]:
        if not self._positions:
            raise UndeclaredReadError(f"list the keys to read in Reads({self._field}=[...])")
        return (key for key, position in self._positions.items() if self._values[position] is not None)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __repr__(self) -> str:
        return repr(dict(self) if self._positions else {})


class _View:
    """An Item or a Candidate of `berth.plugins`. It has only the declared attributes."""

    SUBJECT = ""
    """`item` or `candidate`, for error messages."""
    OPTIONAL: tuple[str, ...] = ()
    """The attributes that exist only if the plugin declares them."""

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
    SUBJECT = "item"
    OPTIONAL = _ITEM_FIELDS


class _CandidateView(_View):
    SUBJECT = "candidate"
    OPTIONAL = ("name",)


class _CandidatesView(_CandidateView):
    """The `Candidates` of an array plugin. Each value is an array with one element for each candidate."""

    __slots__ = ("_size",)
    _size: int

    def __init__(self, attributes: dict[str, Any], size: int) -> None:
        super().__init__(attributes)
        object.__setattr__(self, "_size", size)  # the class's own `__setattr__` refuses every write

    def __len__(self) -> int:
        return self._size


def item_values(reads: Reads) -> Callable[[Item], Values]:
    """Return a function that extracts the declared values of an item."""
    # The declared fields, by their names in Berth's own Item, where `created` is called `arrival`.
    fields = ["arrival" if name == "created" else name for name in _ITEM_FIELDS if getattr(reads, f"item_{name}")]
    labels = reads.item_labels
    annotations = reads.item_annotations
    requests = reads.item_requests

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


def candidate_values(reads: Reads, candidate: Candidate) -> Values:
    """Return the declared name, labels and annotations of a candidate."""
    return (
        *((candidate.name,) if reads.candidate_name else ()),
        *map((candidate.labels or _NONE).get, reads.candidate_labels),
        *map((candidate.annotations or _NONE).get, reads.candidate_annotations),
    )


class _Layout:
    """Where each attribute of a view is in the declared values: first the `fields`, then the keys of each mapping."""

    def __init__(self, reads: Reads, subject: str, fields: Sequence[str], mappings: Sequence[str]) -> None:
        self._fields = list(enumerate(fields))
        self._mappings = []
        """For each mapping with declared keys: its name, its argument of `Reads`, and the position of each key."""
        self._empty: dict[str, Any] = {}
        """The mappings without declared keys, by name. They are the same in every view."""
        positions = count(len(fields))
        for name in mappings:
            field = f"{subject}_{name}"
            if keys := getattr(reads, field):
                self._mappings.append((name, field, {key: next(positions) for key in keys}))
            else:
                self._empty[name] = _DeclaredMapping(field, {}, ())

    def attributes(self, values: Sequence[Any]) -> dict[str, Any]:
        """Return the attributes of a view that shows these values."""
        filled = self._empty.copy()
        for position, name in self._fields:
            filled[name] = values[position]
        for name, field, positions in self._mappings:
            filled[name] = _DeclaredMapping(field, positions, values)
        return filled


class Views:
    """Builds the views for one plugin."""

    def __init__(self, reads: Reads) -> None:
        fields = ["kind", *(name for name in _ITEM_FIELDS if getattr(reads, f"item_{name}"))]
        self._item = _Layout(reads, "item", fields, ("labels", "annotations", "requests"))
        named = ["name"] if reads.candidate_name else []
        self._candidate = _Layout(reads, "candidate", named, ("labels", "annotations", "capacity", "used"))
        self.item = lru_cache(maxsize=16)(self._item_view)
        """Returns the `berth.plugins.Item` for a result of `item_values`."""

    def candidate(self, values: Values) -> Any:
        """Return a `berth.plugins.Candidate`. `values` are the `candidate_values`, then capacities, then usages."""
        return _CandidateView(self._candidate.attributes(values))

    def candidates(self, columns: Sequence[NDArray[Any]], size: int) -> Any:
        """Return a `berth.plugins.Candidates`. `columns` has an array for each value that `candidate` takes."""
        for column in columns:
            column.setflags(write=False)
        return _CandidatesView(self._candidate.attributes(columns), size)

    def _item_view(self, values: Values) -> Any:
        attributes = self._item.attributes(values)
        if "created" in attributes:
            attributes["created"] = instant(attributes["created"])  # from microseconds to a datetime
        return _ItemView(attributes)
