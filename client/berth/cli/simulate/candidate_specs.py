"""Parses the arguments of `berth simulate` that name a candidate, such as `node/n1=2:cpu=8`.

An argument has up to three parts: which candidate, `=COUNT`, and `:CAPACITY`. With --add, the example means two more
Nodes like n1, but with 8 cpu. `nodes` or `pods` in place of a name leaves the choice of the candidate to the server. A
name without a kind is a Node, as in `kubectl drain`.

Bad syntax raises BadParameter. The server validates the quantities.
"""

import re
from dataclasses import dataclass
from typing import Final

import click

from berth.cli.arguments import options

_SPEC: Final = re.compile(
    r"(?:(?P<kind_without_name>pod|candidate|node)s"  # `nodes`
    r"|(?:(?P<kind>pod|candidate|node)s?/)?(?P<name>[^=:/]+))"  # or `node/n1`, or `n1`
    r"(?:=(?P<count>[1-9][0-9]{0,8}|auto))?"  # `=2`
    r"(?::(?P<capacity>[^=,]+=[^=,]+(?:,[^=,]+=[^=,]+)*))?"  # `:cpu=8,memory=64Gi`
)
_AUTO_COUNT: Final = 0
"""Stands for `=auto`: as many as it takes for everything to fit."""
_ONE_CANDIDATE: Final = "node/NAME or candidate/NAME"


@dataclass(frozen=True, slots=True)
class CandidateSpec:
    """A Node or a Runtime Pod. If the name is empty, the server picks one that has the most common capacity."""

    is_node: bool
    name: str
    count: int
    capacity: dict[str, str]

    @property
    def is_auto(self) -> bool:
        """Whether the simulation must search for the count."""
        return self.count == _AUTO_COUNT


def added(value: str) -> CandidateSpec:
    """Parse a value of --add."""
    syntax = "pods=N, nodes=N, node/NAME=N or candidate/NAME=N; a capacity may follow, as in :gpu=8"
    spec = _parse_spec(value, syntax)
    # `--add 2` and `--add node=2` are slips for `nodes=2`, and not the names of Nodes.
    if re.match(r"([0-9]+|auto|pod|candidate|node)([=:]|$)", value):
        raise _syntax_error(value, syntax)
    return spec


def resized(value: str) -> CandidateSpec:
    """Parse a value of --resize."""
    syntax = f"{_ONE_CANDIDATE} and its capacity, as in node/n1:cpu=8,memory=64Gi"
    return _parse_spec(value, syntax, required=("name", "capacity"), forbidden=("count",))


def candidate(value: str) -> CandidateSpec:
    """Parse a value of --cordon or --drain."""
    return _parse_spec(value, _ONE_CANDIDATE, required=("name",), forbidden=("count", "capacity"))


def removed(value: str) -> CandidateSpec | tuple[str, str]:
    """Parse a value of --without into a candidate, or into the kind and name of an item or a group.

    A bare name has an empty kind, because it may be a Node or a Run.
    """
    if re.match(r"(node|candidate)s?/", value):
        return candidate(value)
    return options.group_name(value) or options.any_item(value)


def _parse_spec(
    value: str, syntax: str, *, required: tuple[str, ...] = (), forbidden: tuple[str, ...] = ()
) -> CandidateSpec:
    """Parse an argument. `required` and `forbidden` name groups of `_SPEC`, and `syntax` is the advice in the error."""
    match = _SPEC.fullmatch(value)
    if match is None:
        raise _syntax_error(value, syntax)
    has_required_parts = all(match[part] for part in required)
    has_forbidden_part = any(match[part] for part in forbidden)
    if not has_required_parts or has_forbidden_part:
        raise _syntax_error(value, syntax)

    kind = match["kind_without_name"] or match["kind"] or "node"
    return CandidateSpec(
        is_node=kind == "node",
        name=match["name"] or "",
        count=_parse_count(match["count"]),
        capacity=_parse_capacity(match["capacity"]),
    )


def _parse_count(count: str | None) -> int:
    if count is None:
        return 1
    return _AUTO_COUNT if count == "auto" else int(count)


def _parse_capacity(capacity: str | None) -> dict[str, str]:
    """Parse `cpu=8,memory=64Gi`."""
    if capacity is None:
        return {}
    return dict(pair.split("=") for pair in capacity.split(","))


def _syntax_error(value: str, syntax: str) -> click.BadParameter:
    return click.BadParameter(f"{value!r}: write {syntax}")
