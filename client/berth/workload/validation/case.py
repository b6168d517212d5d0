"""What every rule needs to know of the request, and the checks that many rules share.

A rule is a generator of errors: `rule(new, old, path, case)`. `old` is None on create, and for an item that the stored
list does not have. On update a rule does not judge values that did not change (KEP-5073, validation ratcheting).
"""

from collections.abc import Callable, Iterator
from typing import TypeAlias

from msgspec import Struct

from berth.workload.errors import FieldError, invalid, required
from berth.workload.gates import Gate
from berth.workload.releases import NEWEST, Release
from berth.workload.rules import Rules

Errors: TypeAlias = Iterator[FieldError]
Format: TypeAlias = Callable[[str], Iterator[str]]


class Case(Struct, frozen=True):
    """One request to judge. `rules` has those of the release, too."""

    update: bool
    gates: frozenset[Gate]
    rules: Rules
    release: Release

    def same(self, new: object, old: object) -> bool:
        """Whether the value is stored already, so that it is not judged again."""
        return self.update and new == old


CREATION = Case(update=False, gates=NEWEST.all_gates | NEWEST.graduated, rules=NEWEST.rules, release=NEWEST)
"""A creation in the newest release, with every gate open."""


def formatted(value: str, path: str, check: Format) -> Errors:
    """A value that is set must have the format."""
    for problem in check(value):
        yield invalid(path, value, problem)


def required_name(value: str, path: str, check: Format) -> Errors:
    """A name must be there and have the format."""
    if not value:
        yield required(path)
    else:
        yield from formatted(value, path, check)
