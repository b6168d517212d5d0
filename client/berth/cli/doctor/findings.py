"""The result of one check, as `berth doctor` and `berth-server doctor` both print it."""

from collections.abc import AsyncIterable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final

import click

from berth.cli.output.table import printable
from berth.cli.output.terminal import coloured

SHARED_NODES_REMEDY: Final = (
    "route all Pods to Berth (the chart's routing.enabled), dedicate Nodes to it, or use the extender: "
    "see docs/tasks/choose-a-setup.md"
)
_MIB: Final = 2**20
_MEMORY_SHARE: Final = 0.75
"""A larger share of the memory limit gets a warning. The alert BerthNearsItsMemoryLimit has the same threshold."""


class State(Enum):
    """The outcome of a check. A warning does not fail the command."""

    OK = "ok"
    WARNING = "warning"
    FAILED = "failed"


_COLOURS: Final = {State.OK: "green", State.WARNING: "yellow", State.FAILED: "red"}


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check. `says` is the message, and `remedy` is the fix for a warning or failure."""

    check: str
    state: State
    says: str
    remedy: str = ""


def memory_warnings(what: str, used: int, limit: int) -> Iterator[Finding]:
    """Yield a warning if `used` bytes are near the memory limit. A `limit` of 0 means that there is none.

    `what` starts the message, as in "the server has used".
    """
    if limit and used > _MEMORY_SHARE * limit:
        says = f"{what} {used // _MIB:,} MiB, and its memory limit is {limit // _MIB:,} MiB"
        remedy = "raise the chart's resources.limits.memory to twice that use: at the limit, every replica is killed"
        yield Finding("memory", State.WARNING, says, remedy)


async def print_findings(findings: AsyncIterable[Finding]) -> bool:
    """Print each finding as it arrives; return whether any check failed."""
    failed = False
    async for finding in findings:
        failed |= finding.state is State.FAILED
        state = coloured(f"{finding.state.value:<8}", _COLOURS[finding.state])
        click.echo(f"{state} {finding.check:<12} {printable(finding.says)}")
        if finding.remedy:
            # The remedy is aligned with the message above it.
            click.echo(f"{'':<8} {'':<12} -> {finding.remedy}")
    return failed
