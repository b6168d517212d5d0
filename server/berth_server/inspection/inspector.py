"""Implements the read-only API: lists, server information, Explain, Simulate and dumps."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from hashlib import sha256
from importlib.metadata import version as version_of

from berth_server.api import group_results, paging, preemption, results, simulation
from berth_server.api.decisions import DecisionsRequest, DecisionsResult
from berth_server.api.explanation import ExplainPendingRequest, ExplainPendingResult, ExplainRequest, ExplainResult
from berth_server.api.requests import ReadOptions
from berth_server.api.server_info import PluginInfo, ProfileInfo, ServerInfo, ViewInfo
from berth_server.config.file import Config
from berth_server.framework.engine import Engine
from berth_server.framework.profile import Profile
from berth_server.inspection.explain.explainer import Explainer
from berth_server.inspection.explain.pending import PendingExplainer
from berth_server.inspection.group_list import summaries
from berth_server.inspection.replay import dump
from berth_server.inspection.replay.registry import Registry
from berth_server.inspection.simulate.simulator import Simulator
from berth_server.inspection.standing import standing_rows
from berth_server.objects.candidate import Candidate, CandidateRef
from berth_server.objects.followed import Absence
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.selectors import EVERYTHING, Selector
from berth_server.objects.timestamps import format_time, instant, micros
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.previewer import Previewer
from berth_server.placement.queueing.pending_rows import shown_row
from berth_server.placement.service import PlacementService
from berth_server.state.reservations import Reservation, State


class Inspector:
    """Implements `ports.Inspection`."""

    def __init__(
        self, service: PlacementService, config: Config, as_of: datetime | None, dump_records: Registry
    ) -> None:
        """`as_of` is the frozen time of a cluster loaded from files. Dumps include `config`, for replay."""
        self._service = service
        self._config = config
        self._as_of = as_of
        self._dump_records = dump_records
        self._simulator = Simulator(service.reader)
        self._explainer = Explainer(service.reader, service.reservations, service.queue, service.breaker, as_of)
        self._pending = PendingExplainer(service, self._explainer)

    async def explain(self, request: ExplainRequest) -> ExplainResult:
        """See ports.Inspection."""
        return await self._explainer.explain(request)

    async def explain_pending(self, request: ExplainPendingRequest) -> ExplainPendingResult:
        """See ports.Inspection."""
        return await self._pending.explain(request)

    async def simulate(self, request: simulation.SimulateRequest) -> simulation.SimulateResult:
        """See ports.Inspection."""
        return await self._simulator.simulate(request, self._preemption_planner())

    async def preview_preemption(self, request: preemption.PreviewRequest) -> preemption.PreviewResult:
        """See ports.Inspection."""
        is_off = self._as_of is None and self._service.preemption is None
        return await Previewer(self._preemption_planner(), request.read, is_off=is_off).preview(request.what)

    def _preemption_planner(self) -> PreemptionPlanner:
        """Return the scheduler's planner, with the cluster's time, which stands still if it was loaded from files."""
        return replace(self._service.preemption_planner, now=self._explainer.now())

    async def list_items(
        self,
        *,
        kind: str,
        namespace: str,
        phases: Iterable[str],
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> results.Page[results.ItemSummary]:
        """See ports.Inspection."""
        self._service.reader.check_kind(kind, "kind")
        wanted, named = {phase or "Pending" for phase in phases}, frozenset(names)

        def wants(item: Item) -> bool:
            return (
                item.kind == kind
                and (not namespace or item.namespace == namespace)
                and (not wanted or (item.phase or "Pending") in wanted)
                and (not named or item.name in named)
                and selector.matches(item.labels)
            )

        scope = f"{kind}/{namespace}/{sorted(wanted)}{_short(named)}"
        items, following = await paging.smallest(
            self._service.state.items.values(), _by_name, wants, page_size, page_token, scope
        )
        return results.Page([self._item(item) for item in items], following)

    async def list_groups(
        self,
        *,
        namespace: str,
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> results.Page[group_results.GroupSummary]:
        """See ports.Inspection."""
        Trees(self._service.reader).check_followed()
        named = frozenset(names)
        groups, following = await paging.smallest(
            list(self._service.state.groups),
            # Sort by kind too, because a PodGroup and a CompositePodGroup may share a name. The separator is a space,
            # which sorts before every character of a name.
            lambda each: f"{each.namespace}/{each.name} {each.kind}",
            lambda each: (
                namespace in ("", each.namespace)
                and (not named or each.name in named)
                and selector.matches(each.labels)
            ),
            page_size,
            page_token,
            f"groups/{namespace}{_short(named)}",
        )
        return results.Page(await summaries(self._service.reader, groups), following)

    async def list_candidates(
        self,
        *,
        kind: str,
        namespace: str,
        pool: str,
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> results.Page[results.CandidateSummary]:
        """See ports.Inspection."""
        self._service.reader.check_kind(kind, "kind")
        state, named = self._service.state, frozenset(names)

        def wants(candidate: Candidate) -> bool:
            return (
                candidate.pool.kind == kind
                and (not namespace or candidate.namespace == namespace)
                and (not pool or candidate.pool.name == pool)
                and (not named or candidate.name in named)
                and selector.matches(candidate.labels or {})
            )

        scope = f"candidates/{kind}/{namespace}/{pool}{_short(named)}"
        found, following = await paging.smallest(
            state.candidates.values(), _by_name, wants, page_size, page_token, scope
        )
        # A candidate may have been deleted during the scan.
        there = [state.candidates[each.uid] for each in found if each.uid in state.candidates]
        return results.Page([self._candidate(candidate) for candidate in there], following)

    async def list_reservations(
        self, *, namespace: str, selector: Selector = EVERYTHING, page_size: int, page_token: str
    ) -> results.Page[results.ReservationInfo]:
        """See ports.Inspection."""
        self._service.reader.require_leader()
        service = self._service
        every: list[Reservation | results.ReservationInfo] = [*service.reservations]
        found, following = await paging.smallest(
            [*every, *standing_rows(service.state, namespace, selector)],
            lambda each: (
                f"standing/{each.uid}/{each.candidate.name}"
                if isinstance(each, results.ReservationInfo)
                else f"{each.created_at:020d}/{each.id}"
            ),
            lambda each: (
                isinstance(each, results.ReservationInfo)
                or (namespace in ("", each.item.namespace) and selector.matches(each.item.labels))
            ),
            page_size,
            page_token,
            f"reservations/{namespace}",
        )
        rows = [
            each if isinstance(each, results.ReservationInfo) else reservation_info(service.clock, each)
            for each in found
        ]
        return results.Page(rows, following)

    async def list_pending(
        self,
        *,
        namespace: str,
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
        unqueued: bool = False,
    ) -> results.Page[results.PendingItem]:
        """See ports.Inspection."""
        self._service.reader.require_leader()
        scope, state = f"pending/{namespace}", self._service.state
        start = paging.offset(page_token, scope)
        shown: list[results.PendingItem] = []
        number = 0
        for found in self._service.queue.listed():
            if found is None:
                await asyncio.sleep(0)
                continue
            entry, position, pool_position = found
            uid = entry.key.uid
            item = state.groups.get(uid) if entry.key.is_group else state.items.get(uid)
            if item is None or (namespace and item.namespace != namespace):
                continue
            if not selector.matches(item.labels):
                continue
            number += 1
            if number > start + page_size:
                return results.Page(shown, paging.encode(scope, str(number - 1)))
            if number > start:
                shown.append(shown_row(self._service.reader, self._service.queue.row(entry, position, pool_position)))
        if unqueued:
            shown += await self._pending.unqueued(
                namespace, selector, max(start - number, 0), page_size - len(shown) + 1
            )
        following = paging.encode(scope, str(start + page_size)) if len(shown) > page_size else ""
        return results.Page(shown[:page_size], following)

    async def queue_stats(self) -> results.QueueStats:
        """See ports.Inspection."""
        self._service.reader.require_leader()
        counts = {state.name.lower(): count for state, count in self._service.queue.counts().items()}
        return results.QueueStats(
            counts, self._service.work.popped, self._service.work.ended, self._service.breaker.reason()
        )

    async def server_info(self) -> ServerInfo:
        """See ports.Inspection."""
        service = self._service
        counts = await self._counts()
        views = [
            ViewInfo(
                kind,
                len(view.held),
                view.version,
                service.ingest.age(kind),
                view.undecodable,
                view.absent,
                service.kinds.followed[kind].limitation if view.absent is Absence.FORBIDDEN else "",
            )
            for kind, view in service.ingest.views.items()
        ]
        replica = service.reader.replica
        return ServerInfo(
            version=version_of("berth-scheduler"),
            instance=replica.instance,
            leader=replica.leader,
            synced=service.ingest.synced,
            generation=service.state.generation,
            views=views,
            profiles=[_profile(name, engines.values()) for name, engines in service.reader.engines.items()],
            counts=counts,
            brake=service.breaker.reason(),
            as_of=self._as_of,
        )

    async def decisions(self, request: DecisionsRequest) -> DecisionsResult:
        """See ports.Inspection."""
        self._service.reader.require_leader()
        return await self._service.decisions.read(request)

    async def dump(self, *, redact: bool) -> AsyncGenerator[str, None]:
        """See ports.Inspection."""
        self._service.reader.check_view(ReadOptions())
        as_of = None if self._as_of is None else micros(format_time(self._as_of))
        return dump.write(await dump.take(self._service, self._config, as_of, redact=redact), self._dump_records)

    async def _counts(self) -> dict[str, int]:
        service = self._service
        state = service.state
        by_kind, uncompiled = Counter[str](), 0
        async for item in ShortSteps(service.clock).each(list(state.items.values())):
            by_kind[item.kind] += 1
            if state.occupancy.where(item.uid):
                uncompiled += service.reader.kind(item).eligibility.uncompiled(item)
        by_state = dict.fromkeys((f"reservations_{each.value.lower()}" for each in State), 0)
        for reservation in service.reservations:
            by_state[f"reservations_{reservation.state.value.lower()}"] += 1
        return {
            "candidates": len(state.candidates),
            **{kind.messages.items: by_kind[kind.name] for kind in service.kinds},
            "overcommitted_candidates": len(state.overcommits),
            "uncompiled_terms": uncompiled,
            **by_state,
            **{f"pending_{name}": count for name, count in self._service.work.counts().items()},
        }

    def _item(self, item: Item) -> results.ItemSummary:
        fault = self._service.reader.kind(item).eligibility.fault(item)
        assigned = CandidateRef(item.assigned_name, item.assigned_uid) if item.holds_capacity else None
        return results.ItemSummary(
            kind=item.kind,
            namespace=item.namespace,
            name=item.name,
            uid=item.uid,
            version=item.version,
            pool=item.pool,
            phase=item.phase or "Pending",
            assigned=assigned,
            requests=dict(item.requests),
            attempt=item.attempt,
            created_at=instant(item.arrival) if item.arrival else None,
            message=item.message,
            fault="" if fault is None else fault.reason,
            priority=item.priority,
        )

    def _candidate(self, candidate: Candidate) -> results.CandidateSummary:
        state, kind = self._service.state, self._service.kinds[candidate.pool.kind]
        use = state.occupancy.ledger.use(candidate.uid)
        capacity = candidate.capacity or {}
        return results.CandidateSummary(
            candidate=candidate.ref,
            pool=candidate.pool,
            reason=kind.messages.unavailable[state.availability(candidate)],
            restriction=kind.eligibility.restriction(candidate),
            resources={name: (amount, min(use.get(name, 0), MAX_UNITS)) for name, amount in sorted(capacity.items())},
            node=candidate.node,
            labels=candidate.labels,
            overcommitted=any(use.get(name, 0) > amount for name, amount in capacity.items()),
        )


def _short(names: frozenset[str]) -> str:
    """Return a hash of the names for the scope of a page token, or "" if there are none."""
    return f"/{sha256('/'.join(sorted(names)).encode()).hexdigest()}" if names else ""


def _by_name(thing: Item | Candidate) -> str:
    return f"{thing.namespace}/{thing.name}"


def _profile(name: str, engines: Iterable[Engine]) -> ProfileInfo:
    return ProfileInfo(name, [info for engine in engines for info in _plugins(engine.profile)])


def _plugins(profile: Profile) -> Iterator[PluginInfo]:
    weights = {plugin.NAME: weight for plugin, weight in profile.scores}
    for name, given in profile.arguments.items():
        yield PluginInfo(name, weights.get(name, 0), {key: str(value) for key, value in given.items()})
