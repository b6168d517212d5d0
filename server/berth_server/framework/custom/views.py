"""Extracts the values that a custom plugin declares, and wraps them in the read-only objects that the plugin sees.

Those objects, the `Item` and `Candidate` of `berth.plugins`, are called views here. They are unrelated to `state.view`.

A view is built from the extracted values alone, and the same values are the cache key. A plugin therefore cannot read
anything that its cached answers do not depend on. For example, with `Reads(candidate_labels=["zone"])`, reading
`candidate.labels["rack"]` raises an error that says what to declare.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import lru_cache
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
        attributes = ", ".join(f"{key}={value!r}" for key, value in self.__dict__.items())
        return f"{self.SUBJECT.title()}({attributes})"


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


def _declared_item_fields(reads: Reads) -> list[str]:
    """Return the optional fields of an item that the plugin reads, such as `name` for `Reads(item_name=True)`."""
    return [name for name in _ITEM_FIELDS if getattr(reads, f"item_{name}")]


def item_values(reads: Reads) -> Callable[[Item], Values]:
    """Return a function that extracts the declared values of an item."""
    # The declared fields, by their names in Berth's own Item, where `created` is called `arrival`.
    fields = ["arrival" if name == "created" else name for name in _declared_item_fields(reads)]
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
    name = (candidate.name,) if reads.candidate_name else ()
    labels = candidate.labels or _NONE
    annotations = candidate.annotations or _NONE
    label_values = map(labels.get, reads.candidate_labels)
    annotation_values = map(annotations.get, reads.candidate_annotations)
    return *name, *label_values, *annotation_values


class _Schema:
    """Where each attribute of a view is in the declared values: first the `fields`, then the keys of each mapping.

    For example, an item with the declared labels `team` and `app` has the values (kind, team, app).
    """

    def __init__(self, reads: Reads, subject: str, fields: Sequence[str], mappings: Sequence[str]) -> None:
        self._fields = list(enumerate(fields))
        self._mappings: list[tuple[str, str, dict[str, int]]] = []
        """For each mapping with declared keys: its name, its argument of `Reads`, and the position of each key."""
        self._empty_mappings: dict[str, Any] = {}
        """The mappings without declared keys, by name. They are the same in every view."""

        next_position = len(fields)
        for name in mappings:
            reads_argument = f"{subject}_{name}"  # such as `item_labels`
            keys = getattr(reads, reads_argument)
            if not keys:
                self._empty_mappings[name] = _DeclaredMapping(reads_argument, {}, ())
                continue
            positions = {key: position for position, key in enumerate(keys, start=next_position)}
            self._mappings.append((name, reads_argument, positions))
            next_position += len(keys)

    def attributes(self, values: Sequence[Any]) -> dict[str, Any]:
        """Return the attributes of a view that shows these values."""
        attributes = self._empty_mappings.copy()
        for position, name in self._fields:
            attributes[name] = values[position]
        for name, reads_argument, positions in self._mappings:
            attributes[name] = _DeclaredMapping(reads_argument, positions, values)
        return attributes


class Views:
    """Builds the views for one plugin."""

    def __init__(self, reads: Reads) -> None:
        item_fields = ["kind", *_declared_item_fields(reads)]
        self._item_schema = _Schema(reads, "item", item_fields, ("labels", "annotations", "requests"))
        candidate_fields = ["name"] if reads.candidate_name else []
        self._candidate_schema = _Schema(
            reads, "candidate", candidate_fields, ("labels", "annotations", "capacity", "used")
        )
        self.item = lru_cache(maxsize=16)(self._item_view)
        """Returns the `berth.plugins.Item` for a result of `item_values`."""

    def candidate(self, values: Values) -> Any:
        """Return a `berth.plugins.Candidate`. `values` are the `candidate_values`, then capacities, then usages."""
        return _CandidateView(self._candidate_schema.attributes(values))

    def candidates(self, columns: Sequence[NDArray[Any]], size: int) -> Any:
        """Return a `berth.plugins.Candidates`. `columns` has an array for each value that `candidate` takes."""
        for column in columns:
            column.setflags(write=False)
        return _CandidatesView(self._candidate_schema.attributes(columns), size)

    def _item_view(self, values: Values) -> Any:
        attributes = self._item_schema.attributes(values)
        if "created" in attributes:
            attributes["created"] = instant(attributes["created"])  # from microseconds to a datetime
        return _ItemView(attributes)
