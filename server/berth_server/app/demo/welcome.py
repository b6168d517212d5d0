"""The output of `--welcome`: one screen for a new user, with commands that work as they are printed."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from berth.channel import DEFAULT_TARGET
from berth.cli.table import Table, abridged_list, cut
from berth_server.api.explanation import ExplainPendingRequest, PendingCause
from berth_server.api.ports import Inspection
from berth_server.app.demo.console import grpcurl_call, pasteable, say, target_of, until_quiet
from berth_server.config.addresses import ListenAddress
from berth_server.kinds.run.objects import RUN
from berth_server.placement.service import PlacementService

WIDTH: Final = 100
_CAUSES: Final = 6
"""The most causes of waiting that the screen lists."""


async def welcome(
    service: PlacementService,
    inspector: Inspection,
    addresses: Sequence[ListenAddress],
    out: Callable[[str], None] = say,
) -> None:
    """Print the screen once the queue is idle."""
    await until_quiet(service)
    info = await inspector.server_info()
    waiting = await inspector.explain_pending(ExplainPendingRequest())
    target = target_of(addresses)
    # Show first what does not fit, which has the most to explain. Within that, show Pods before Runs: most users know
    # Pods.
    causes = sorted(waiting.causes, key=lambda cause: (not cause.unschedulable, cause.kind != "Pod"))
    cluster_name = info.cluster.name if info.cluster else None
    out(f"Berth serves {cluster_name} on {target}. Ctrl-C stops it.\n")
    runs = (item for item in service.state.items.values() if item.kind == RUN and item.holds_capacity)
    if placed := [f"{run.namespace}/{run.name} on {run.assigned_name}" for run in runs]:
        head = f"Runs placed ({len(placed)}): "
        out(f"{head}{abridged_list(placed, WIDTH - len(head))}\n")
    if causes:
        out(f"{waiting.pending} of {waiting.selected} Pods and Runs are Pending. For example:\n")
        rows = [[_name(cause), cause.summary] for cause in causes[:_CAUSES]]
        for line in Table(("ITEM", "CAUSE"), rows).lines(headers=False):
            out(cut(f"  {line}", WIDTH))
        out("")
    for line in _suggestions(target, causes[0] if causes else None):
        out(line)


def _name(cause: PendingCause) -> str:
    """Return the first item with this cause, as the arguments of `berth why`."""
    item = cause.items[0]
    return f"{item.kind.lower()}/{item.name} -n {item.namespace}"


def _suggestions(target: str, example: PendingCause | None) -> Iterator[str]:
    server = "" if target == DEFAULT_TARGET else f" -s {target}"
    yield "Try these in another terminal, in this folder:\n"
    # `pasteable` gives the command by which a shell finds the program, or "" if it is not installed.
    if berth := pasteable("berth"):
        about_example = [f"why {_name(example)}"] if example else []
        for words in ("why -A", *about_example, "top -A", "ui"):
            yield f"  {berth} {words}{server}"
    if example:
        yield grpcurl_call(example.items[0], target, "InspectionService/Explain")
