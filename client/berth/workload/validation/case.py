"""The request context that every rule receives, and checks that many rules share.

A rule is a generator of errors: `rule(new, old, path, case)`. `old` is None on create, and for an item that is not in
the stored list. On update, a rule skips unchanged values (KEP-5073, validation ratcheting).
"""

from collections.abc import Callable, Iterator
from typing import TypeAlias

from msgspec import Struct

from berth.workload.errors import FieldError, invalid, required
from berth.workload.gates import Gate
from berth.workload.releases import NEWEST, Release, Rules

Errors: TypeAlias = Iterator[FieldError]
Format: TypeAlias = Callable[[str], Iterator[str]]


class Case(Struct, frozen=True):
    """The context of one request. `rules` includes the release's own rules."""

    update: bool
    gates: frozenset[Gate]
    rules: Rules
    release: Release

    def same(self, new: object, old: object) -> bool:
        """Return whether an update leaves the value unchanged, so that it is not validated again."""
        return self.update and new == old


# A graduated gate was removed because its feature is always on, so it counts as enabled.
CREATION = Case(update=False, gates=NEWEST.all_gates | NEWEST.graduated, rules=NEWEST.rules, release=NEWEST)
"""The context of a create in the newest release, with every gate enabled."""


def formatted(value: str, path: str, check: Format) -> Errors:
    """Yield an error for each way in which the value breaks the format."""
    for problem in check(value):
        yield invalid(path, value, problem)


def required_name(value: str, path: str, check: Format) -> Errors:
    """Yield errors if the name is missing or breaks the format."""
    if not value:
        yield required(path)
    else:
        yield from formatted(value, path, check)
