"""The output of `--welcome`: one screen for a new user, with commands that work as they are printed."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from berth.channel import DEFAULT_TARGET
from berth.cli.output.table import Table, abridged_list, cut
from berth.commands import command
from berth_server.api.explanation import ExplainPendingRequest, ExplainPendingResult, PendingCause
from berth_server.api.ports import Inspection
from berth_server.api.requests import ExistingItem
from berth_server.app.demo.commands import grpcurl_call, shell_command_for, target_of
from berth_server.app.demo.console import say, until_quiet
from berth_server.config.addresses import ListenAddress
from berth_server.kinds.run.objects import RUN
from berth_server.objects.item import PLACED_BY, is_waiting
from berth_server.objects.jobs import WORKFLOW_RUN
from berth_server.placement.service import PlacementService

WIDTH: Final = 100
_MAX_CAUSES: Final = 6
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
    causes = sorted(waiting.causes, key=_display_order)

    cluster_name = info.cluster.name if info.cluster else None
    out(f"Berth serves {cluster_name} on {target}. Ctrl-C stops it.\n")
    for line in _describe_placed_runs(service):
        out(line)
    for line in _describe_pending(waiting, causes):
        out(line)
    for line in _suggest_commands(target, _first_left_to_caller(service), causes):
        out(line)


def _display_order(cause: PendingCause) -> tuple[int, int]:
    """Show first what does not fit, which has the most to explain. Pods come before Runs: most users know Pods."""
    fit_rank = 0 if cause.unschedulable else 1
    kind_rank = 0 if cause.kind == "Pod" else 1
    return fit_rank, kind_rank


def _describe_placed_runs(service: PlacementService) -> Iterator[str]:
    runs = [item for item in service.state.items.values() if item.kind == RUN and item.uses_capacity]
    if not runs:
        return
    prefix = f"Runs placed ({len(runs)}): "
    placements = [f"{run.namespace}/{run.name} on {run.assigned_name}" for run in runs]
    yield f"{prefix}{abridged_list(placements, WIDTH - len(prefix))}\n"


def _describe_pending(waiting: ExplainPendingResult, causes: Sequence[PendingCause]) -> Iterator[str]:
    if not causes:
        return
    yield f"{waiting.pending} of {waiting.selected} Pods and Runs are Pending. For example:\n"
    rows = [[_arguments_of_why(cause), cause.summary] for cause in causes[:_MAX_CAUSES]]
    for line in Table(("ITEM", "CAUSE"), rows).lines(headers=False):
        yield cut(f"  {line}", WIDTH)
    yield ""


def _arguments_of_why(cause: PendingCause) -> str:
    """Return the first item with this cause, as the arguments of `berth why`."""
    item = cause.items[0]
    return command("{}/{} -n {}", item.kind.lower(), item.name, item.namespace)


def _first_left_to_caller(service: PlacementService) -> ExistingItem | None:
    """Such an item waits although it may fit, so Score has something to show."""
    items = [item for item in service.state.items.values() if is_waiting(item) and PLACED_BY in item.labels]
    first = min(items, key=lambda item: (item.kind != RUN, item.arrival), default=None)
    return None if first is None else ExistingItem(first.kind, first.namespace, first.name)


def _suggest_commands(target: str, to_score: ExistingItem | None, causes: Sequence[PendingCause]) -> Iterator[str]:
    example = causes[0] if causes else None
    yield "Try these in another terminal, in this folder:"
    if to_score:
        yield grpcurl_call(to_score, target, "PlacementService/Score", brief=True)
    elif example:
        yield grpcurl_call(example.items[0], target, "InspectionService/Explain")
    yield ""
    program = shell_command_for("berth")
    if program is not None:
        berth = command("{}", program)
        server_flag = "" if target == DEFAULT_TARGET else " " + command("-s {}", target)
        yield f"  {berth} why -A{server_flag}"
        if example:
            yield f"  {berth} why {_arguments_of_why(example)}{server_flag}"
        workloads = (workload for cause in causes for workload in cause.workloads)
        if workflow := next((each for each in workloads if each.kind == WORKFLOW_RUN), None):
            yield f"  {berth} {command('why workflowrun/{} -n {}', workflow.name, workflow.namespace)}{server_flag}"
        yield f"  {berth} top -A{server_flag}"
        yield f"  {berth} ui{server_flag}"
