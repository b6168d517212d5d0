"""The output of `--show`: current placements, pending items with their reasons, and a sample grpcurl command.

The console only reads; it changes nothing.
"""

import asyncio
import json
import os
import shlex
import shutil
import sys
import textwrap
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from berth.amounts import rounded
from berth.cli.table import GAP, Table, abridged_list, cut
from berth_server.api import results
from berth_server.api.decisions import Decision, DecisionsRequest
from berth_server.api.group_results import GroupSummary
from berth_server.api.paging import ListQuery
from berth_server.api.ports import Inspection
from berth_server.api.requests import ExistingItem, PlanRequest
from berth_server.app.demo.console_groups import roots, started, waiting_row
from berth_server.config.addresses import ListenAddress, TcpAddress
from berth_server.framework.eligibility import AlreadyAssigned, Ineligible, Invalid
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.run.objects import RUN
from berth_server.placement.service import PlacementService
from berth_server.state.reservations import State

TICK_SECONDS: Final = 1.0
QUIET_SECONDS: Final = 0.05
QUIET_LIMIT: Final = 10.0
"""The longest wait for the queue to become idle, in seconds. A busy cluster may never be idle."""
ROWS: Final = 60
WIDTH: Final = 110
_CELL_WIDTH: Final = 60
_RESOURCE_ORDER: Final = {"runs": -2, "pods": -2, "cpu": -1, "ephemeral-storage": 1}
"""The sort rank of each resource. Other resources have rank 0, and equal ranks are sorted by name."""
PAGE: Final = 1000
READER: Final = "console"
"""The owner of the console's dry runs."""
_WHERE_OR_WHY: Final = "WHERE IT WOULD GO, OR WHY IT WAITS"
_FINISHED_PHASES: Final = frozenset({"Succeeded", "Failed", "Timeout", "Cancelled"})

Items = Sequence[results.ItemSummary]
_HEADS: Final = {RUN: ("RUNTIME POD", "RUNS", "RUN"), POD: ("NODE", "PODS", "POD")}
"""For each kind, the column headings for a candidate, for several items and for one item."""


def say(line: str) -> None:
    """Print a line and flush it."""
    print(line, flush=True)  # noqa: T201 -- this is what --show is for


async def until_quiet(service: PlacementService) -> None:
    """Wait until the queue is idle, for at most QUIET_LIMIT seconds."""

    def is_busy() -> bool:
        # A reservation in PRE_BINDING waits for another component to prepare its claims, which may never happen.
        return not service.queueing.work.is_idle() or any(
            held.state is not State.PRE_BINDING for held in service.reservations
        )

    with suppress(TimeoutError):
        async with asyncio.timeout(QUIET_LIMIT):
            while is_busy():  # noqa: ASYNC110 -- no event signals an idle queue
                await asyncio.sleep(QUIET_SECONDS)


class Console:
    """Prints the state of the cluster through `out`. Call `run` only once."""

    def __init__(
        self,
        service: PlacementService,
        inspector: Inspection,
        origin: str,
        addresses: Sequence[ListenAddress],
        out: Callable[[str], None] = say,
        *,
        live: bool = False,
    ) -> None:
        """`origin` describes the cluster in one line. With `live`, the console keeps printing changes."""
        self._service = service
        self._inspector = inspector
        self._origin = origin
        self._live = live
        self._addresses = addresses
        self._out = out

    async def run(self, *, driven: bool) -> None:
        """Print the tables once the queue is idle. If the console is live, keep printing changes.

        `driven` is true if the scheduling loop runs. If it does not, the tables show where each pending Run would go.
        """
        if driven:
            await until_quiet(self._service)
        items = await self._items()
        groups = await roots(self._service.kinds, self._inspector)
        await self._print_tables(items, groups, driven=driven)
        since_id = ""
        while self._live:
            decided = await self._service.decisions.read(DecisionsRequest(since_id))
            since_id = decided.resume_id
            for line in preemptions(decided.decisions):
                self._out(line)
            await asyncio.sleep(TICK_SECONDS)
            before = items
            items = await self._items()
            groups_before = groups
            groups = await roots(self._service.kinds, self._inspector)
            clock = time.strftime("%H:%M:%S")
            for line in (
                *news(before, items, clock),
                *(f"{clock}  {news_line}" for news_line in started(groups_before, groups)),
            ):
                self._out(line)

    async def _items(self) -> Items:
        items: list[results.ItemSummary] = []
        for kind in self._service.kinds:
            token = ""
            more = True
            while more:
                page = await self._inspector.list_items(ListQuery(kind=kind.name, page_size=PAGE, page_token=token))
                items.extend(page.rows)
                token = page.next_page_token
                more = bool(token)
        return items

    # --- tables ---------------------------------------------------------------------------------------------------

    async def _print_tables(self, items: Items, groups: Sequence[GroupSummary], *, driven: bool) -> None:
        title = textwrap.fill(f"Berth serves {self._origin}", WIDTH, break_long_words=False, break_on_hyphens=False)
        self._out(f"\n{title}\n")
        for kind in self._service.kinds:
            await self._print_tables_of_kind(
                kind.name, [item for item in items if item.kind == kind.name], driven=driven
            )
        trees = [group for group in groups if group.pending]
        rows = [await waiting_row(self._service, tree) for tree in trees[:ROWS]]
        self._table(("WAITING GROUP", "MEMBERS", _WHERE_OR_WHY), rows, left_out=len(trees) - len(rows))
        # The suggested call asks about a Run if there is any, and preferably about a pending one.
        runs = [item for item in items if item.kind == RUN] or items
        waiting = [item for item in runs if item.phase == "Pending"]
        if runs:
            self._out(self._invitation((waiting or runs)[0], waits=bool(waiting)))

    async def _print_tables_of_kind(self, kind: str, items: Items, *, driven: bool) -> None:
        candidate_heading, items_heading, item_heading = _HEADS[kind]
        rows, total = await self._placements(kind, items)
        self._table((candidate_heading, "USE", items_heading), rows, left_out=total - len(rows))
        waiting = [item for item in items if item.phase == "Pending" and item.assigned is None]
        # Even if Berth's scheduling loop runs, a Pod of another scheduler may fit and still be pending.
        why_heading = "WHY IT WAITS" if driven and kind == RUN else _WHERE_OR_WHY
        verdicts = [(_key(item), await self._verdict(item)) for item in waiting[:ROWS]]
        self._table((f"WAITING {item_heading}", why_heading), verdicts, left_out=len(waiting) - len(verdicts))
        failed = [(_key(item), item.message) for item in items if item.phase == "Failed" and item.message]
        self._table((f"FAILED {item_heading}", "WHY"), failed[:ROWS], left_out=len(failed) - ROWS)

    async def _placements(self, kind: str, items: Items) -> tuple[list[tuple[str, str, list[str]]], int]:
        """Return rows for the first ROWS candidates, and the total number of candidates.

        A row has the candidate's name, its use of resources, and a list of remarks and item names.
        """
        page = await self._inspector.list_candidates(ListQuery(kind=kind, page_size=ROWS))
        names_by_candidate: dict[tuple[str, str], list[str]] = {}
        for item in items:
            if item.assigned is not None:
                # The pool of Nodes has no namespace, so the Pods on a Node are shown with their own.
                place = item.pool.namespace, item.assigned.name
                names_by_candidate.setdefault(place, []).append(item.name if item.pool.namespace else _key(item))
        rows: list[tuple[str, str, list[str]]] = []
        for row in page.rows:
            namespace = row.pool.namespace
            name = row.candidate.name
            names = [*self._remarks(row), *names_by_candidate.get((namespace, name), ())]
            rows.append((f"{namespace}/{name}" if namespace else name, _use(row), names))
        candidates = self._service.state.candidates.values()
        return rows, sum(candidate.pool.kind == kind for candidate in candidates)

    def _remarks(self, row: results.CandidateSummary) -> Iterator[str]:
        """Yield the reasons why a candidate accepts no more items."""
        if row.reason:
            yield f"({row.reason})"
        candidate = self._service.state.candidates.get(row.candidate.uid)
        if candidate is not None and row.pool.kind == POD and facts_of(candidate).unschedulable:
            yield "(cordoned)"
        if row.overcommitted:
            yield "(overcommitted)"

    async def _verdict(self, item: results.ItemSummary) -> str:
        """Return where a pending item would go or why it waits, from a dry run."""
        request = PlanRequest(ExistingItem(item.kind, item.namespace, item.name, item.uid), READER, dry_run=True)
        answer = await self._service.plan(request)
        match answer.result:
            case results.Fits(candidate=candidate, group=group):
                caveats = answer.diagnosis.caveats
                where = f"waits with its group {group}" if group else f"would go to {candidate.name}"
                return (
                    self._ineligibility_prefix(item)
                    + where
                    + (f" (not evaluated: {', '.join(caveats)})" if caveats else "")
                )
            case results.Unschedulable():
                return answer.diagnosis.message
            case Ineligible(why=why, detail=detail, until=until):
                return f"{why.value}: {detail}" + (f" until {until:%H:%M:%S} UTC" if until is not None else "")
            case Invalid(violations=violations):
                return f"{violations[0].reason}: {violations[0].message}"
            case AlreadyAssigned(candidate=candidate):
                return f"on {candidate.name}"
            case _:
                return ""

    def _ineligibility_prefix(self, item: results.ItemSummary) -> str:
        """Return the reason why the item is ineligible, as a prefix for its row, or an empty string."""
        service = self._service
        ineligibility = service.reader.ineligibility(service.state.items[item.uid])
        return f"{ineligibility.why.value}: " if isinstance(ineligibility, Ineligible) else ""

    def _invitation(self, item: results.ItemSummary, *, waits: bool) -> str:
        """Return the closing lines, which suggest a grpcurl call about `item`."""
        prompt = f"Ask why {_key(item)} waits" if waits else f"Ask what is best for {_key(item)}"
        call = grpcurl_call(item, target_of(self._addresses), "PlacementService/Score")
        return f"{prompt}. Ctrl-C stops the server.\n{call}\n"

    def _table(self, head: Sequence[str], rows: Sequence[Sequence[str | list[str]]], *, left_out: int) -> None:
        """Print a table within WIDTH. The last column gets the remaining space, and may hold lists of names."""
        if not rows:
            return
        # `cut` truncates a text, and `abridged_list` lists the names that fit and counts the rest.
        leading_cells = [[cut(str(cell), _CELL_WIDTH) for cell in row[:-1]] for row in rows]
        space = WIDTH - sum(max(map(len, column)) + len(GAP) for column in zip(head[:-1], *leading_cells, strict=True))
        last_cells = [abridged_list(_names_in(cell), space) for *_, cell in rows]
        for line in Table(head, [[*cells, end] for cells, end in zip(leading_cells, last_cells, strict=True)]).lines():
            self._out(cut(line, WIDTH))
        self._out(f"and {left_out} more\n" if left_out > 0 else "")


def _names_in(cell: str | list[str]) -> list[str]:
    """Return a cell as a list that is not empty."""
    if isinstance(cell, str):
        return [cell]
    return cell or ["-"]


def grpcurl_call(item: results.ItemSummary | ExistingItem, target: str, method: str) -> str:
    """Return a blank line and the command that asks about an item. If grpcurl is missing, a hint comes first."""
    command = pasteable("grpcurl")
    hint = "" if command else "  (grpcurl is not installed; in a checkout, `make grpcurl` puts it into .venv/bin)\n"
    request = {"item": {item.kind.lower(): {"namespace": item.namespace, "name": item.name}}}
    body = json.dumps(request, separators=(",", ":"))
    return f"{hint}\n  {command or 'grpcurl'} -plaintext -d '{body}' \\\n    {target} berth.v1.{method}"


def news(before: Items, after: Items, clock: str) -> Iterator[str]:
    """Yield the lines that report the changes between two listings; none if nothing changed.

    They give the number of items in each phase, and name the items that were just placed or have just finished. `clock`
    is the time of day with which the first line starts.
    """
    known = {item.uid: item for item in before}
    changed = [item for item in after if item.uid not in known or known[item.uid].phase != item.phase]
    if not changed and len(before) == len(after):
        return
    phases = Counter("finished" if item.phase in _FINISHED_PHASES else item.phase for item in after)
    running = phases.total() - phases["Pending"] - phases["Scheduled"] - phases["finished"]
    yield (
        f"{clock} {phases['Pending']:4} waiting {phases['Scheduled']:4} starting {running:4} running"
        f" {phases['finished']:4} finished"
    )
    placed = [
        f"{_key(item)} on {item.assigned.name}"
        for item in changed
        if item.assigned and _was_unassigned(known.get(item.uid))
    ]
    over = [_key(item) for item in changed if item.phase in _FINISHED_PHASES]
    for what, names in (("placed", placed), ("finished", over)):
        if names:
            head = f"{' ' * len(clock)}  {what}: "
            yield head + abridged_list(names, WIDTH - len(head))


def preemptions(decisions: Sequence[Decision]) -> Iterator[str]:
    """Yield a line for each decision to evict."""
    for decision in decisions:
        if decision.result.preemption is not None and (victims := decision.result.preemption.victims):
            clock = time.strftime("%H:%M:%S", time.localtime(decision.wall / 1_000_000))  # `wall` is in microseconds
            head = f"{clock}  {decision.kind} {decision.namespace}/{decision.name} preempts: "
            yield head + abridged_list([f"{victim.namespace}/{victim.name}" for victim in victims], WIDTH - len(head))


def _use(row: results.CandidateSummary) -> str:
    """Format the usage and capacity of each resource: `runs 2/4, memory 16Gi/64Gi`."""
    resources = sorted(row.resources.items(), key=lambda entry: (_RESOURCE_ORDER.get(entry[0], 0), entry[0]))
    return ", ".join(
        f"{name} {rounded(row.pool.kind, name, used)}/{rounded(row.pool.kind, name, capacity)}"
        for name, (capacity, used) in resources
    )


def _was_unassigned(item: results.ItemSummary | None) -> bool:
    return item is None or item.assigned is None


def _key(item: results.ItemSummary) -> str:
    return f"{item.namespace}/{item.name}"


def target_of(addresses: Sequence[ListenAddress]) -> str:
    """Return the address for clients, which is a TCP address if there is one."""
    return str(next((address for address in addresses if isinstance(address, TcpAddress)), addresses[0]))


def pasteable(program: str) -> str:
    """Return a command for `program` that the user can paste into a shell, or "" if the program is missing.

    The virtual environment's copy is preferred.
    """
    in_venv = Path(sys.executable).parent / program
    on_path = shutil.which(program)
    # The bare name would not run the virtual environment's copy, so give its path.
    if os.access(in_venv, os.X_OK) and on_path != str(in_venv):
        return shlex.quote(os.path.relpath(in_venv) if in_venv.is_relative_to(Path.cwd()) else str(in_venv))
    return program if on_path else ""
