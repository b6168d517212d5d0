"""Parses the arguments of `berth simulate` that name a candidate, such as `node/n1=2:cpu=8`.

Bad syntax raises BadParameter. The server validates the quantities.
"""

import re
from dataclasses import dataclass
from typing import Final

import click

from berth.cli import options

_SPEC: Final = re.compile(
    r"(?:(?P<pool>pod|candidate|node)s|(?P<kind>pod|candidate|node)/(?P<name>[^=:]+))"
    r"(?:=(?P<count>[1-9][0-9]{0,8}|auto))?(?::(?P<capacity>[^=,]+=[^=,]+(?:,[^=,]+=[^=,]+)*))?"
)
_ONE: Final = "node/NAME or candidate/NAME"


@dataclass(frozen=True, slots=True)
class CandidateSpec:
    """A Node or a Runtime Pod. If the name is empty, the server picks one that has the most common capacity.

    A count of 0 stands for `auto`.
    """

    is_node: bool
    name: str
    count: int
    capacity: dict[str, str]


def _parsed(value: str, syntax: str, *, needs: tuple[str, ...] = (), refuses: tuple[str, ...] = ()) -> CandidateSpec:
    match = _SPEC.fullmatch(value)
    if match is None or not all(map(match.group, needs)) or any(map(match.group, refuses)):
        raise click.BadParameter(f"{value!r}: write {syntax}")
    capacity = dict(pair.split("=") for pair in match["capacity"].split(",")) if match["capacity"] else {}
    count = 0 if match["count"] == "auto" else int(match["count"] or 1)
    return CandidateSpec("node" in match.group("pool", "kind"), match["name"] or "", count, capacity)


def added(value: str) -> CandidateSpec:
    """Parse a value of --add."""
    return _parsed(value, "pods=N, nodes=N, node/NAME=N or candidate/NAME=N; a capacity may follow, as in :gpu=8")


def resized(value: str) -> CandidateSpec:
    """Parse a value of --resize."""
    syntax = f"{_ONE} and its capacity, as in node/n1:cpu=8,memory=64Gi"
    return _parsed(value, syntax, needs=("name", "capacity"), refuses=("count",))


def candidate(value: str) -> CandidateSpec:
    """Parse a value of --cordon or --drain."""
    return _parsed(value, _ONE, needs=("name",), refuses=("count", "capacity"))


def removed(value: str) -> CandidateSpec | tuple[str, str]:
    """Parse a value of --without."""
    return candidate(value) if value.startswith(("node/", "candidate/")) else options.item_or_group(value)
