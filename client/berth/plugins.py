"""The API for plugins: your own filters, scores and queue order. See docs/tasks/write-a-plugin.md.

    class Maintenance(Filter):
        reasons = ("UnderMaintenance",)
        reads = Reads(candidate_labels=["example.com/maintenance"])

        def filter(self, item: Item, candidate: Candidate) -> str | None:
            return "UnderMaintenance" if "example.com/maintenance" in candidate.labels else None

An item is a Pod or a Run. Its candidates are the Nodes, or the Runtime Pods of its runtime. This module needs only the
standard library.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence  # noqa: TC003 - the types of arguments are read at run time
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Any, ClassVar, Literal, Protocol, dataclass_transform

if TYPE_CHECKING:
    from datetime import datetime

    import numpy as np
    from numpy.typing import NDArray

__all__ = [
    "ArrayFilter",
    "ArrayScore",
    "Candidate",
    "Candidates",
    "Filter",
    "Item",
    "Plugin",
    "QueueSort",
    "Reads",
    "Score",
]


@dataclass(frozen=True, kw_only=True)
class Reads:
    """What a plugin reads. `item_labels=["team"]` allows `item.labels["team"]`, and so on for each field.

    Berth caches answers by these values, and retries a rejected item when one of them changes. Reading anything else
    raises an error.
    """

    item_name: bool = False
    item_namespace: bool = False
    item_priority: bool = False
    item_created: bool = False
    item_labels: Collection[str] = ()
    item_annotations: Collection[str] = ()
    item_requests: Collection[str] = ()
    candidate_name: bool = False
    candidate_labels: Collection[str] = ()
    candidate_annotations: Collection[str] = ()
    candidate_capacity: Collection[str] = ()
    candidate_used: Collection[str] = ()

    def __post_init__(self) -> None:
        for field in fields(self):
            value = getattr(self, field.name)
            is_flag = field.default is False
            if is_flag:
                if not isinstance(value, bool):
                    raise TypeError(f"{field.name} must be True or False, not {value!r}")
                continue
            if not _is_collection_of_keys(value):
                raise TypeError(f"{field.name} must be a list of keys, not {value!r}")
            sorted_keys = tuple(sorted(set(value)))
            object.__setattr__(self, field.name, sorted_keys)  # a plain assignment fails in a frozen dataclass


def _is_collection_of_keys(value: object) -> bool:
    return isinstance(value, list | tuple | set | frozenset) and all(isinstance(key, str) for key in value)


class Item(Protocol):
    """A read-only view of the Pod or Run that is being placed. Mappings contain only the keys in `Reads`."""

    @property
    def kind(self) -> Literal["Pod", "Run"]:
        """The Kubernetes kind. It needs no declaration."""

    @property
    def name(self) -> str:
        """`metadata.name`."""

    @property
    def namespace(self) -> str:
        """`metadata.namespace`."""

    @property
    def priority(self) -> int:
        """`spec.priority` of a Pod; for a Run, the value of its PriorityClass, or 0."""

    @property
    def created(self) -> datetime:
        """`metadata.creationTimestamp`, in UTC."""

    @property
    def labels(self) -> Mapping[str, str]:
        """The declared labels that the item has."""

    @property
    def annotations(self) -> Mapping[str, str]:
        """The declared annotations that the item has."""

    @property
    def requests(self) -> Mapping[str, int]:
        """The request of each declared resource, or 0. A Pod's cpu is in millicores, and its memory in bytes."""


class Candidate(Protocol):
    """A read-only view of one Node or Runtime Pod. Mappings contain only the keys in `Reads`."""

    @property
    def name(self) -> str:
        """`metadata.name`."""

    @property
    def labels(self) -> Mapping[str, str]:
        """The declared labels that the candidate has."""

    @property
    def annotations(self) -> Mapping[str, str]:
        """The declared annotations that the candidate has."""

    @property
    def capacity(self) -> Mapping[str, int]:
        """The allocatable amount of each declared resource, or 0, in the units of `Item.requests`."""

    @property
    def used(self) -> Mapping[str, int]:
        """The summed requests of the other items on the candidate: bound, reserved, or placed in the same gang."""


class Candidates(Protocol):
    """Several candidates as read-only arrays, with one entry for each candidate. See `Candidate`."""

    def __len__(self) -> int:
        """The number of candidates, at least 1."""

    @property
    def name(self) -> NDArray[np.object_]:
        """The names."""

    @property
    def labels(self) -> Mapping[str, NDArray[np.object_]]:
        """For each declared label, its values: a string, or None where the label is missing."""

    @property
    def annotations(self) -> Mapping[str, NDArray[np.object_]]:
        """For each declared annotation, its values: a string, or None where the annotation is missing."""

    @property
    def capacity(self) -> Mapping[str, NDArray[np.int64]]:
        """For each declared resource, the allocatable amounts."""

    @property
    def used(self) -> Mapping[str, NDArray[np.int64]]:
        """For each declared resource, the amounts in use."""


@dataclass_transform(kw_only_default=True, frozen_default=True)
class Plugin(ABC):  # noqa: B024 - the abstract methods are in the subclasses
    """The base of all plugins. Derive from Filter, Score, their array forms or QueueSort, or from several of them.

    Every subclass becomes a frozen dataclass. Its annotated fields are the arguments that a profile can set, and Berth
    checks them against their types. Raise ValueError in `__post_init__` to reject other values.

    A plugin must be a pure function of its arguments and its views, and must not block: it runs on the scheduler's
    event loop.
    """

    kinds: ClassVar[Sequence[str]] = ("Pod", "Run")
    """The kinds of item that the plugin applies to."""

    def __init_subclass__(cls, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        dataclass(frozen=True, kw_only=True)(cls)

    @property
    def reads(self) -> Reads:
        """What the plugin reads. Set it as a class attribute, or override the property if it depends on arguments."""
        return Reads()


class Filter(Plugin):
    """Rejects the candidates on which an item must not run."""

    reasons: ClassVar[Sequence[str]] = ()
    """Every reason that `filter` can return, in CamelCase. They become metric labels."""

    @abstractmethod
    def filter(self, item: Item, candidate: Candidate) -> str | None:
        """Return one of `reasons` to reject the candidate, or None to accept it."""


class Score(Plugin):
    """Ranks the candidates that passed all filters."""

    @abstractmethod
    def score(self, item: Item, candidate: Candidate) -> float:
        """Return a number from 0 to 100, where higher is better. Berth rounds it down."""


class ArrayFilter(Plugin):
    """A Filter for many candidates at once. Berth passes any subset, so treat each candidate independently."""

    reasons: ClassVar[Sequence[str]] = ()
    """See `Filter.reasons`. If several reject a candidate, the first one in this list is reported."""

    @abstractmethod
    def filter(self, item: Item, candidates: Candidates) -> Mapping[str, NDArray[np.bool_]]:
        """Return, by reason, an array that is True for the candidates that are rejected for it."""


class ArrayScore(Plugin):
    """A Score for many candidates at once. Berth passes any subset, so treat each candidate independently."""

    @abstractmethod
    def score(self, item: Item, candidates: Candidates) -> NDArray[Any]:
        """Return a number from 0 to 100 for each candidate, where higher is better. Berth rounds them down."""


class QueueSort(Plugin):
    """Orders the waiting items that have the same priority."""

    @abstractmethod
    def sort_key(self, item: Item) -> int:
        """Return a 64-bit integer. Smaller keys go first, and equal keys go in order of creation."""
