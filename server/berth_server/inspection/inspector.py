"""Implements the read-only API, the port `Inspection`: lists, server information, Explain, Simulate and dumps.

The lists and the server information are built here. The other calls go to `explain/`, `reports/`, `simulate/`,
`remedies/` and `replay/`. A list scans the state in short steps, so that a large cluster does not block the scheduler.
Its rows may therefore be a moment apart.
"""

from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator
from dataclasses import replace
from datetime import datetime
from typing import TypeVar

from typing_extensions import override

from berth_server.api import group_results, paging, preemption, results, simulation
from berth_server.api.decisions import DecisionsRequest, DecisionsResult
from berth_server.api.explanation import ExplainPendingRequest, ExplainPendingResult, ExplainRequest, ExplainResult
from berth_server.api.paging import ListQuery
from berth_server.api.ports import Inspection, Lookup
from berth_server.api.requests import ReadOptions
from berth_server.api.server_info import ClusterInfo, PluginInfo, ProfileInfo, ServerInfo, ViewInfo
from berth_server.config.file import Config
from berth_server.framework.engine import Engine
from berth_server.framework.profile import Profile
from berth_server.groups.model.assembly import members_below
from berth_server.groups.model.rank import rank_of
from berth_server.inspection import scope
from berth_server.inspection.explain.explainer import Explainer
from berth_server.inspection.explain.pending import PendingExplainer
from berth_server.inspection.explain.reason import QueueSource
from berth_server.inspection.group_list import summaries
from berth_server.inspection.remedies.simulated import simulate_with_remedies
from berth_server.inspection.replay import dump
from berth_server.inspection.replay.registry import Registry
from berth_server.inspection.reports.step import ReportStep
from berth_server.inspection.reports.subjects import workload_for
from berth_server.inspection.simulate.simulator import Simulator
from berth_server.inspection.standing import standing_rows
from berth_server.kinds.pod.devices.conflicts import conflicts
from berth_server.kinds.pod.model.node import NODES, facts_of
from berth_server.objects.candidate import Candidate, CandidateRef
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.installed import version_of
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import format_time, instant, micros
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.sharing import Sharing
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.previewer import Previewer
from berth_server.placement.queueing.pending_rows import shown_row
from berth_server.placement.service import PlacementService
from berth_server.queue.key import Rank
from berth_server.state.reservations import Reservation, State

T = TypeVar("T")


class Inspector(Inspection):
    """Serves the reads of one server. `ports.Inspection` describes each method."""

    def __init__(
        self,
        service: PlacementService,
        config: Config,
        as_of: datetime | None,
        dump_records: Registry,
        cluster: Callable[[], ClusterInfo] = ClusterInfo,
        lookup: Lookup | None = None,
        queue_source: QueueSource = QueueSource.OWN,
        revision: str = "",
        *,
        process_counts: Callable[[], dict[str, int]] = dict,
    ) -> None:
        """Build the parts that answer reads.

        Args:
            service: The scheduler, whose state and queue are read.
            config: The server's configuration. Dumps include it, for replay.
            as_of: The frozen time of a cluster that was loaded from files.
            dump_records: The classes that a dump may contain.
            cluster: Describes the cluster for GetServerInfo.
            lookup: Lists Events and workloads on the API server. Without it, answers quote none.
            queue_source: Whether this process schedules from its queue.
            revision: The revision of the server's build, for GetServerInfo.
            process_counts: Returns further counts for GetServerInfo.
        """
        self._service = service
        self._config = config
        self._as_of = as_of
        self._dump_records = dump_records
        self._cluster = cluster
        self._revision = revision
        self._process_counts = process_counts
        self._simulator = Simulator(service.reader, self._preemption_planner)
        self._explainer = Explainer(
            service.reader, service.reservations, service.queue, service.binding.health, as_of, queue_source
        )
        self._reports = ReportStep(service.reader, lookup, None if as_of is None else micros(format_time(as_of)))
        self._pending = PendingExplainer(service, self._explainer, self._reports)

    @override
    async def explain(self, request: ExplainRequest) -> ExplainResult:
        return await self._reports.of_item(request, await self._pending.explain_one(request))

    @override
    async def explain_pending(self, request: ExplainPendingRequest) -> ExplainPendingResult:
        request = replace(request, workload=workload_for(self._service.state, request.namespace, request.workload))
        answer = await self._reports.of_pending(request, await self._pending.explain(request))
        unseen = list(scope.blind_spots(self._service, request.namespace, has_items=answer.selected > 0))
        kinds = scope.listed_kinds(self._service)
        return replace(answer, notes=[*unseen, *answer.notes], kinds=kinds, incomplete=bool(unseen))

    @override
    async def simulate(self, request: simulation.SimulateRequest) -> simulation.SimulateResult:
        request = await self._reports.before_simulation(request)
        if request.remedies and not (request.repeats or request.preempt):
            return await simulate_with_remedies(self._simulator, request)
        return await self._simulator.simulate(request)

    @override
    async def preview_preemption(self, request: preemption.PreviewRequest) -> preemption.PreviewResult:
        # The preview says so if a live server has preemption turned off. A cluster from files never evicts anyway.
        is_off = self._as_of is None and self._service.preemption.post_filter is None
        return await Previewer(self._preemption_planner(), request.read, is_off=is_off).preview(request.what)

    def _preemption_planner(self) -> PreemptionPlanner:
        """Return the scheduler's planner, with the cluster's time, which stands still if it was loaded from files."""
        planner = self._service.preemption.planner
        # A snapshot or a reader evicts nothing itself, but answers for a scheduler that may.
        config = replace(planner.config, enabled=planner.config.enabled or self._config.preemption.enabled)
        return replace(planner, config=config, now=self._explainer.now())

    @override
    async def list_items(self, query: ListQuery) -> results.Page[results.ItemSummary]:
        self._service.reader.check_kind(query.kind, "kind")
        phases = {phase or "Pending" for phase in query.phases}

        def wants(item: Item) -> bool:
            if query.candidate and not (item.holds_capacity and item.assigned_name == query.candidate):
                return False
            in_phase = not phases or (item.phase or "Pending") in phases
            return item.kind == query.kind and in_phase and query.selects(item.namespace, item.name, item.labels)

        scanned = self._scan(self._members(query) if query.group else self._service.state.items.values())
        items, next_token = await paging.smallest(scanned, _by_name, wants, query, "items")
        return results.Page([self._item(item) async for item in self._scan(items)], next_token)

    @override
    async def list_groups(self, query: ListQuery) -> results.Page[group_results.GroupSummary]:
        Trees(self._service.reader).check_followed()  # raises if the server does not watch groups
        groups, next_token = await paging.smallest(
            self._scan(self._service.state.groups),
            # Sort by kind too, because a PodGroup and a CompositePodGroup may share a name. The separator is a space,
            # which sorts before every character of a name.
            lambda group: f"{group.namespace}/{group.name} {group.kind}",
            lambda group: query.selects(group.namespace, group.name, group.labels),
            query,
            "groups",
        )
        return results.Page(await summaries(self._service.reader, groups), next_token)

    @override
    async def list_candidates(self, query: ListQuery) -> results.Page[results.CandidateSummary]:
        self._service.reader.check_kind(query.kind, "kind")
        candidates = self._service.state.candidates

        def wants(candidate: Candidate) -> bool:
            in_pool = candidate.pool.kind == query.kind and query.pool in ("", candidate.pool.name)
            return in_pool and query.selects(candidate.namespace, candidate.name, candidate.labels)

        scanned, next_token = await paging.smallest(
            self._scan(candidates.values()), _by_name, wants, query, "candidates"
        )
        # A candidate may have been deleted during the scan.
        current = (candidates[uid] async for uid in self._scan(row.uid for row in scanned) if uid in candidates)
        return results.Page([self._candidate(candidate, query) async for candidate in current], next_token)

    @override
    async def list_reservations(self, query: ListQuery) -> results.Page[results.ReservationInfo]:
        service = self._service
        service.reader.require_leader()

        # Reservations come oldest first, and then the standing ones, whose rows are filtered already.
        def order(row: Reservation | results.ReservationInfo) -> str:
            if isinstance(row, Reservation):
                return f"{row.created_at:020d}/{row.id}"
            return f"standing/{row.uid}/{row.candidate.name}"

        def wants(row: Reservation | results.ReservationInfo) -> bool:
            return not isinstance(row, Reservation) or query.selects(row.item.namespace, row.item.name, row.item.labels)

        standing = standing_rows(service.state, query.namespace, query.selector)
        all_rows: list[Reservation | results.ReservationInfo] = [*service.reservations, *standing]
        page, next_token = await paging.smallest(self._scan(all_rows), order, wants, query, "reservations")
        rows = [reservation_info(service.clock, row) if isinstance(row, Reservation) else row for row in page]
        return results.Page(rows, next_token)

    @override
    async def list_pending(self, query: ListQuery) -> results.Page[results.PendingItem]:
        self._service.reader.require_leader()
        state = self._service.state
        queue = self._service.queue
        token_scope = query.scope("pending")
        size = query.page_size
        start = paging.offset(query.page_token, token_scope)
        shown: list[results.PendingItem] = []
        selected = 0
        pause = ShortSteps(self._service.clock)
        for listed in queue.listed(pause.is_used_up):
            if listed is None:  # the time of this step is used up
                await pause()
                continue
            entry, position, pool_position = listed
            uid = entry.key.uid
            subject = state.groups.get(uid) if entry.key.is_group else state.items.get(uid)
            if subject is None or not query.selects(subject.namespace, subject.name, subject.labels):
                continue
            selected += 1
            if selected > start + size:
                # This row is the first of the next page, whose token is the number of rows before it.
                return results.Page(shown, paging.encode(token_scope, str(selected - 1)))
            if selected > start:
                shown.append(shown_row(self._service.reader, queue.row(entry, position, pool_position)))
        if query.include_unqueued:
            # These rows follow those of the queue. Earlier pages may have shown some of them.
            skipped = max(start - selected, 0)
            # One row more than fits tells whether another page follows.
            shown += await self._pending.unqueued(query.namespace, query.selector, skipped, size - len(shown) + 1)
        next_token = paging.encode(token_scope, str(start + size)) if len(shown) > size else ""
        return results.Page(shown[:size], next_token)

    @override
    async def queue_stats(self) -> results.QueueStats:
        self._service.reader.require_leader()
        counts = {state.name.lower(): count for state, count in self._service.queue.counts().items()}
        return results.QueueStats(
            counts,
            self._service.queueing.work.popped,
            self._service.queueing.work.ended,
            self._service.binding.health.reason(),
        )

    @override
    async def server_info(self) -> ServerInfo:
        service = self._service
        counts = await self._counts()
        views = [
            # One for each watched kind. `held` has its objects, and `absent` says why it is not watched, if so.
            ViewInfo(
                kind,
                len(view.held),
                view.version,
                service.ingest.age(kind),
                view.undecodable,
                view.absent,
                service.kinds.followed[kind].limitation if view.absent and view.absent.hides_objects else "",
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
            brake=service.binding.health.reason(),
            as_of=self._as_of,
            cluster=replace(self._cluster(), uid=scope.cluster_uid(service)),
            revision=self._revision,
        )

    @override
    async def decisions(self, request: DecisionsRequest) -> DecisionsResult:
        self._service.reader.require_leader()
        return await self._service.decisions.read(request)

    @override
    async def dump(self, *, redact: bool) -> AsyncGenerator[str, None]:
        self._service.reader.check_view(ReadOptions())
        as_of = None if self._as_of is None else micros(format_time(self._as_of))
        return dump.write(await dump.take(self._service, self._config, as_of, redact=redact), self._dump_records)

    def _members(self, query: ListQuery) -> list[Item]:
        """Return the members of the named PodGroup, or all members below the named CompositePodGroup."""
        state = self._service.state
        groups = (state.groups.named(kind, query.namespace, query.group) for kind in (POD_GROUP, COMPOSITE_POD_GROUP))
        uids = {uid for group in filter(None, groups) for uid in members_below(state, group)}
        return [state.items[uid] for uid in uids]

    def _scan(self, things: Iterable[T]) -> AsyncIterator[T]:
        """Iterate over a copy in short steps. An object may be outdated when its turn comes."""
        return ShortSteps(self._service.clock).each(list(things))

    async def _counts(self) -> dict[str, int]:
        """Return the `counts` of GetServerInfo."""
        service = self._service
        state = service.state
        by_kind = Counter[str]()
        uncompiled = 0  # the affinity terms of placed items that Berth could not compile
        sharing = Sharing(service.reader)  # finds the candidates that Berth shares with another scheduler
        async for item in self._scan(state.items.values()):
            by_kind[item.kind] += 1
            sharing.add(item)
            if state.occupancy.where(item.uid):
                uncompiled += item.uncompiled_terms
        groups = partly_bound = 0
        async for group in self._scan(state.groups):
            groups += 1
            # Only a group that has bound members, but fewer than its minimum, has another rank in the queue.
            partly_bound += rank_of(state, service.kinds, group) is not Rank.FRESH
        by_state = dict.fromkeys((f"reservations_{phase.value.lower()}" for phase in State), 0)
        for reservation in service.reservations:
            by_state[f"reservations_{reservation.state.value.lower()}"] += 1
        return {
            "candidates": len(state.candidates),
            **{kind.messages.items: by_kind[kind.name] for kind in service.kinds},
            "overcommitted_candidates": len(state.overcommits),
            "unguarded_candidates": sharing.unguarded(),
            "groups": groups,
            "partly_bound_groups": partly_bound,
            "device_conflicts": len(conflicts(state)),
            "uncompiled_terms": uncompiled,
            **self._process_counts(),
            **by_state,
            **{f"pending_{name}": count for name, count in self._service.queueing.work.counts().items()},
        }

    def _item(self, item: Item) -> results.ItemSummary:
        fault = item.fault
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

    def _candidate(self, candidate: Candidate, query: ListQuery) -> results.CandidateSummary:
        state = self._service.state
        kind = self._service.kinds[candidate.pool.kind]
        use = state.occupancy.ledger.use(candidate.uid)
        capacity = candidate.capacity or {}
        # Each resource has (capacity, use).
        resources = {name: (amount, min(use.get(name, 0), MAX_UNITS)) for name, amount in sorted(capacity.items())}
        is_overcommitted = any(use.get(name, 0) > amount for name, amount in capacity.items())
        return results.CandidateSummary(
            candidate=candidate.ref,
            pool=candidate.pool,
            reason=kind.messages.unavailable[state.availability(candidate)],
            restriction=facts_of(candidate).restriction if candidate.pool == NODES else "",
            taints=list(map(str, facts_of(candidate).taints)) if candidate.pool == NODES else (),
            resources=resources,
            node=candidate.node,
            labels=candidate.labels if query.include_labels else None,
            overcommitted=is_overcommitted,
        )


def _by_name(thing: Item | Candidate) -> str:
    return f"{thing.namespace}/{thing.name}"


def _profile(name: str, engines: Iterable[Engine]) -> ProfileInfo:
    return ProfileInfo(name, [info for engine in engines for info in _plugins(engine.profile)])


def _plugins(profile: Profile) -> Iterator[PluginInfo]:
    weights = {plugin.NAME: weight for plugin, weight in profile.scores}
    for name, given in profile.arguments.items():
        yield PluginInfo(name, weights.get(name, 0), {key: str(value) for key, value in given.items()})
