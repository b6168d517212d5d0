"""Reads: filter, score, and the look that every decision starts with. Changes nothing but the passing of time.

The decisions of the driver and the questions of every outside caller go through `Reader.new_cycle`, so they can never
disagree. Between `look` and the use of what it gave there must be no await.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from berth_server.api import paging, results
from berth_server.api.errors import PlacementError, Reason, invalid_field
from berth_server.api.requests import (
    Consistency,
    ExistingItem,
    FilterRequest,
    HypotheticalItem,
    ItemRef,
    ReadOptions,
    ScoreRequest,
)
from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle, Ranked
from berth_server.framework.engine import Engine, Engines
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.clock import Clock
from berth_server.objects.decode import DecodeError
from berth_server.objects.item import Item
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import instant
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.timekeeper import Timekeeper
from berth_server.placement.cycle.diagnosis import diagnose, of_fault
from berth_server.state.trial import Trial

DEFAULT_WAIT_SECONDS: Final = 30.0
ANSWER_SECONDS: Final = 0.1


@dataclass(slots=True)
class Replica:
    """Who answers: the process, and whether it is the leader. Changed by an election alone.

    `elects`: it waits for its turn to lead, or looks who does. `other`: it knows of another that leads, and of its
    `address`, if that says one.
    """

    instance: str
    leader: bool = True
    elects: bool = False
    other: bool = False
    address: str = ""


class Reader:
    """Answers questions on the state as of now."""

    def __init__(
        self, ingest: Ingest, time: Timekeeper, kinds: Kinds, engines: Engines, clock: Clock, identity: Replica
    ) -> None:
        self.identity = identity
        self._time = time
        self.engines = engines
        self._kinds = kinds
        self._ingest = ingest
        self._state = ingest.state
        self._clock = clock

    # --- finding what is asked about ------------------------------------------------------------------------------

    async def locate(self, ref: ItemRef, read: ReadOptions) -> Item:
        """Return the item as the view has it, waiting for the version that the caller has seen.

        Raises PlacementError: NOT_SYNCED, VIEW_TOO_OLD, VIEW_BEHIND, UNKNOWN_ITEM, STALE_ITEM, INVALID_FIELD.
        """
        self.engines_of(read.profile)
        self.check_kind(ref.kind, "item")
        self.check_view(read)
        if isinstance(ref, HypotheticalItem):
            return self.hypothetical(ref, "item.manifest")
        await self.wait_for(ref.kind, ref.min_version, read)
        return self.find(ref)

    async def wait_for(self, kind: str, version: int, read: ReadOptions) -> None:
        """Wait until the view of a kind is at a version; 0: at any. Raises PlacementError VIEW_BEHIND."""
        if not version:
            return
        now = self._clock.monotonic()
        left = DEFAULT_WAIT_SECONDS if read.deadline is None else read.deadline - now
        # Not to the last moment: the answer that says why must reach the caller before it gives up.
        if not await self._ingest.wait_for(kind, version, now + left - min(ANSWER_SECONDS, left / 4)):
            raise PlacementError(
                Reason.VIEW_BEHIND,
                f"the view of {kind}s has not reached version {version} within the deadline: try again.",
                metadata={"version": str(version), "have": str(self._ingest.views[kind].version)},
            )

    def find(self, ref: ExistingItem) -> Item:
        """Return the item as the view has it now. Raises PlacementError: UNKNOWN_ITEM, STALE_ITEM."""
        uid = self._state.item_uids.get((ref.kind, ref.namespace, ref.name))
        if uid is not None and ref.uid in (uid, ""):
            return self._state.items[uid]
        metadata = {"kind": ref.kind, "namespace": ref.namespace, "name": ref.name}
        if uid is None:
            raise PlacementError(
                Reason.UNKNOWN_ITEM,
                f"there is no {ref.kind} {ref.name} in namespace {ref.namespace}.",
                metadata=metadata,
            )
        raise PlacementError(
            Reason.STALE_ITEM,
            f"{ref.kind} {ref.namespace}/{ref.name} was recreated: it has uid {uid} now, not {ref.uid}."
            " Look it up again.",
            metadata={**metadata, "uid": uid, "asked_uid": ref.uid},
            retry_after=0.0,
        )

    def hypothetical(self, ref: HypotheticalItem, field: str) -> Item:
        """Return the item of a manifest. Raises PlacementError INVALID_FIELD at `field`."""
        item = self._kinds[ref.kind].translate(self.decode(ref, field), monotonic=self._clock.monotonic(), before=None)
        assert isinstance(item, Item)
        if self._state.items.get(item.uid, item).namespace != item.namespace:
            # Rights were checked in the manifest's namespace, so it must not stand for an item of another one.
            item = replace(item, uid="")
        # It was never seen: whatever version the manifest carries is none of this view.
        return replace(item, version=0)

    def decode(self, ref: HypotheticalItem, field: str) -> Resource:
        """Decode a manifest of a followed kind. Raises PlacementError INVALID_FIELD at `field`."""
        try:
            return self._kinds.decoder.decode(ref.kind, ref.manifest)
        except DecodeError as error:
            raise invalid_field(field, str(error)) from None

    def check_kind(self, kind: str, field: str) -> None:
        """Raise PlacementError INVALID_FIELD for a kind of items that this server does not follow."""
        if kind not in self._kinds:
            known = ", ".join(each.NAME for each in self._kinds)
            description = f"this server does not follow {kind}s, only {known}: see `kinds` in its configuration"
            raise invalid_field(field, description)

    def require_leader(self) -> None:
        """Raise PlacementError NOT_LEADER, or NO_LEADER if nobody is known to lead, unless this replica decides."""
        if not self.identity.leader:
            raise _not_leader(self.identity)

    def engine(self, profile: str, kind: str) -> Engine:
        """Return the engine of that profile, "" for the default, for items of a kind.

        Raises PlacementError INVALID_FIELD.
        """
        return self.engines_of(profile)[kind]

    def engines_of(self, profile: str) -> Mapping[str, Engine]:
        """Return the engines of that profile by kind, "" for the default. Raises PlacementError INVALID_FIELD."""
        engines = self.engines.get(profile or next(iter(self.engines)))
        if engines is None:
            raise invalid_field("read.profile", f"no profile {profile!r}; this server has {', '.join(self.engines)}")
        return engines

    def signature(self, item: Item) -> tuple[Hashable, ...]:
        """Return all that the filters of the default profile look at in an item now. Raises PluginError."""
        return self.engine("", item.kind).signature(item, self._state.view(item))

    def new_cycle(self, item: Item, profile: str = "", trial: Trial | None = None) -> Cycle:
        """Return a cycle of `item` on the state as of now, or as a trial sees it. It holds until the next await."""
        self.run_due_timers()
        view = self._state.view(item) if trial is None else trial.view(item)
        return self.engine(profile, item.kind).cycle(item, view)

    def run_due_timers(self) -> None:
        """Let everything happen that is due by now: every look at the state begins with this."""
        self._time.catch_up()
        self._ingest.pass_time(self._clock.monotonic())

    # --- questions ------------------------------------------------------------------------------------------------

    async def filter(self, request: FilterRequest) -> results.FilterResult:
        """See ports.Service."""
        item = await self.locate(request.item, request.read)
        cycle = self.new_cycle(item, request.read.profile)
        fault = self._unevaluable(item)
        if fault is not None:
            return results.FilterResult(self.snapshot(cycle), item.pool, fault, ())
        kind = self._kinds.of(item)
        codes, columns = cycle.filter(), cycle.view.columns
        rows, token = paging.page(columns.names, request.page_size, request.page_token, str(columns.epoch))
        return results.FilterResult(
            self.snapshot(cycle),
            item.pool,
            diagnose(cycle, codes, kind.MESSAGES, kind.caveats(item, cycle.view)),
            [_filter_row(cycle, codes, row, all_plugins=request.all_plugins) for row in rows],
            token,
        )

    async def score(self, request: ScoreRequest) -> results.ScoreResult:
        """See ports.Service."""
        item = await self.locate(request.item, request.read)
        cycle = self.new_cycle(item, request.read.profile)
        fault = self._unevaluable(item)
        if fault is not None:
            return results.ScoreResult(
                self.snapshot(cycle), item.pool, fault, None, (), tuple(dict.fromkeys(request.candidates))
            )
        kind = self._kinds.of(item)
        codes, columns = cycle.filter(), cycle.view.columns
        ranked = cycle.score(np.flatnonzero(codes == 0))
        best = chosen(kind, cycle, ranked.best())
        unknown: list[str] = []
        if request.candidates:
            names = dict.fromkeys(request.candidates)
            unknown = [name for name in names if name not in columns.row_of_name]
            rows = _named_rows(cycle, codes, ranked, [name for name in names if name in columns.row_of_name])
        else:
            rows = best_rows(cycle, ranked, request.limit)
        return results.ScoreResult(
            self.snapshot(cycle),
            item.pool,
            diagnose(cycle, codes, kind.MESSAGES, kind.caveats(item, cycle.view)),
            None if best < 0 else candidate_at(cycle, best),
            rows,
            unknown,
        )

    def snapshot(self, cycle: Cycle) -> results.SnapshotInfo:
        """Say what a cycle was computed on."""
        return self._snapshot(str(cycle.view.columns.epoch))

    def snapshot_of_all(self) -> results.SnapshotInfo:
        """Say what is known now, of whatever pool."""
        return self._snapshot("")

    def _snapshot(self, pool_epoch: str) -> results.SnapshotInfo:
        return results.SnapshotInfo(
            instance=self.identity.instance,
            generation=self._state.generation,
            pool_epoch=pool_epoch,
            evaluated_at=instant(self._clock.wall()),
            view_age=self.view_age(),
            leader=self.identity.leader,
            reservations_included=self.identity.leader,
        )

    def view_age(self) -> float:
        """Return how many seconds ago the oldest of the views was last known to be complete."""
        return max(map(self._ingest.age, self._ingest.views))

    # --- inner ----------------------------------------------------------------------------------------------------

    def check_view(self, read: ReadOptions) -> None:
        """Raise PlacementError unless the view is whole, new enough, and that of a replica which may answer."""
        if read.consistency is Consistency.LEADER:
            self.require_leader()
        if not self._ingest.synced:
            raise PlacementError(Reason.NOT_SYNCED, "the server has not read the whole cluster yet: try again shortly.")
        if read.max_view_age is not None and (age := self.view_age()) > read.max_view_age:
            raise PlacementError(
                Reason.VIEW_TOO_OLD,
                f"the view is {age:.1f} s old and read.max_view_age is {read.max_view_age:.1f} s: try again later.",
                metadata={"age_seconds": f"{age:.3f}"},
            )

    def _unevaluable(self, item: Item) -> results.Diagnosis | None:
        """Return the diagnosis of an item that can't be judged on any candidate; None: it can."""
        found = self._kinds.of(item).unevaluable(item)
        return None if found is None else of_fault(*found)


def chosen(kind: Kind, cycle: Cycle, best: int) -> int:
    """Return the row that is taken, `best` being that of the best scores: another one if room was made there."""
    name = kind.nominated(cycle.item)
    row = cycle.view.columns.row_of_name.get(name, -1) if name else -1
    return row if row >= 0 and not cycle.judge(row) else best


def _not_leader(identity: Replica) -> PlacementError:
    if identity.elects and not identity.other:
        return PlacementError(
            Reason.NO_LEADER, "no replica is known to lead just now: try again shortly; Filter and Score are answered."
        )
    leader = f"the leader at {identity.address}" if identity.address else "the leader"
    return PlacementError(
        Reason.NOT_LEADER,
        f"this replica reads and decides nothing: call {leader}, or ask Filter or Score with"
        " read.consistency CONSISTENCY_ANY.",
        metadata={"leader_address": identity.address} if identity.address else {},
    )


def candidate_at(cycle: Cycle, row: int) -> CandidateRef:
    """Return the candidate of a row."""
    return CandidateRef(cycle.view.columns.names[row], cycle.view.columns.uids[row])


def rejection_at(cycle: Cycle, row: int, code: int) -> results.Rejection:
    """Return, for people, why `row` has that code."""
    plugin, reason = cycle.profile.reasons[code - 1]
    return results.Rejection(plugin, reason, cycle.detail(row, code))


def best_rows(cycle: Cycle, ranked: Ranked, limit: int) -> list[results.ScoredCandidate]:
    """Return the best `limit` rows with all their scores."""
    return [_scored(cycle, ranked, int(position)) for position in ranked.order()[:limit]]


def _filter_row(cycle: Cycle, codes: Codes, row: int, *, all_plugins: bool) -> results.FilterRow:
    code = int(codes[row])
    found = cycle.filter_all(row) if all_plugins and code else [code] if code else []
    return results.FilterRow(candidate_at(cycle, row), [rejection_at(cycle, row, code) for code in found])


def _named_rows(cycle: Cycle, codes: Codes, ranked: Ranked, names: list[str]) -> list[results.ScoredCandidate]:
    """Return the named rows: feasible ones best first, then the others in name order with their rejections."""
    wanted = {cycle.view.columns.row_of_name[name] for name in names}
    feasible = [
        _scored(cycle, ranked, int(position)) for position in ranked.order() if int(ranked.rows[position]) in wanted
    ]
    rejected = [
        results.ScoredCandidate(candidate_at(cycle, row), rejection=rejection_at(cycle, row, int(codes[row])))
        for row in sorted(wanted)
        if codes[row]
    ]
    return feasible + rejected


def _scored(cycle: Cycle, ranked: Ranked, position: int) -> results.ScoredCandidate:
    row = int(ranked.rows[position])
    scores = [
        results.PluginScore(plugin.NAME, raw, int(normalized[position]), weight)
        for (plugin, weight), raw, normalized in zip(
            cycle.profile.scores, cycle.raw(row), ranked.normalized, strict=True
        )
    ]
    return results.ScoredCandidate(candidate_at(cycle, row), int(ranked.total[position]), scores)
