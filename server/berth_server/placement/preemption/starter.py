"""Starts a plan that has passed all checks: words its messages, records the decision, and calls the actuator.

The preemptor's message and the note in the victims' Events are those of kube-scheduler 1.38.
"""

from dataclasses import dataclass

from berth_server.api.decisions import Basis, Placement, Preempted, RecordedVictim, Result
from berth_server.api.ports import ObjectRef
from berth_server.api.results import Diagnosis
from berth_server.objects.item import Item
from berth_server.placement.context.decision_ring import DecisionRing
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.cycle.post_filter import PostFilterRequest
from berth_server.placement.preemption.actuator import Actuator
from berth_server.placement.preemption.evicted_priority import evicted_priority
from berth_server.placement.preemption.eviction import EvictionCause
from berth_server.placement.preemption.ongoing import subject_of
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.validity import Validator
from berth_server.placement.preemption.waits import PreemptionWait, format_suffix, wait_for_place
from berth_server.placement.status.victim_note import VictimNote


@dataclass(eq=False)
class PreemptionStarter:
    """Turns an accepted plan into a recorded decision and a preemption in progress."""

    _reader: Reader
    _telemetry: Telemetry
    _decisions: DecisionRing
    _validator: Validator
    _actuator: Actuator

    def start(self, request: PostFilterRequest, plan: Preemption, basis: Basis) -> PreemptionWait:
        """Start the plan, and return the preemptor's wait. `basis` says whether a replay can repeat the decision."""
        text = self._summarize(request, plan)
        message = request.message + format_suffix(request, text) + self._build_victim_note(request, plan)
        decision_id = self._record_decision(request, plan, message, basis)

        cause = self._build_cause(request, plan, decision_id)
        ongoing = self._actuator.start(request.preemptor, plan, request.profile, message, cause)
        if plan.victims:
            title = subject_of(request.preemptor).title
            self._telemetry.log.info("preempting", preemptor=title, victims=len(plan.items), decision_id=decision_id)
        return wait_for_place(ongoing, text)

    def _summarize(self, request: PostFilterRequest, plan: Preemption) -> str:
        victims = f"preempting {len(plan.items)} victims"
        if not isinstance(request.preemptor, Item):
            return f"found a placement for podgroup, {victims}"
        kind = request.preemptor.kind.lower()
        return f"found a potential placement for {kind} on node {self._name_of_sole_candidate(plan)}, {victims}"

    def _name_of_sole_candidate(self, plan: Preemption) -> str:
        """Return the name of the candidate in a plan for a single item."""
        return self._reader.state.candidates[plan.placed[0].candidate].name

    def _build_victim_note(self, request: PostFilterRequest, plan: Preemption) -> str:
        """Return the note with the highest evicted priority, which limits a later transfer of the reservation.

        Only a single item whose caller waits in line needs the note. For any other preemptor, return "".
        """
        item = request.preemptor
        if not isinstance(item, Item) or item.uid not in self._reader.waiters:
            return ""
        candidate = self._reader.state.candidates[plan.placed[0].candidate]
        priority = evicted_priority(self._reader.state, item, candidate.uid, plan)
        return "" if priority is None else str(VictimNote(candidate.name, priority))

    def _record_decision(self, request: PostFilterRequest, plan: Preemption, message: str, basis: Basis) -> str:
        """Add the plan to the history of decisions, and return the decision's id."""
        # The decision places nothing yet and runs no filters, so it has only the message and the plan.
        diagnosis = Diagnosis(considered=0, feasible=0, reasons=(), message=message)
        result = Result(placements=(), diagnosis=diagnosis, preemption=self._describe_plan(request, plan))
        return self._decisions.record(subject_of(request.preemptor), result, request.owner, request.profile, basis)

    def _describe_plan(self, request: PostFilterRequest, plan: Preemption) -> Preempted:
        nominations = []
        for member in plan.placed:
            item = member.item
            candidate_name = self._reader.state.candidates[member.candidate].name
            nominations.append(Placement(item.kind, item.name, item.uid, candidate_name, member.candidate))

        victims = tuple(
            RecordedVictim(item.kind, item.namespace, item.name, item.uid, item.assigned_name) for item in plan.items
        )
        # A replay must remove more than the victims, such as the items that were leaving anyway.
        removed_uids = self._validator.uids_assumed_gone(request.preemptor, plan)
        other_removed_uids = removed_uids - {victim.uid for victim in victims}
        return Preempted(tuple(nominations), victims, tuple(sorted(other_removed_uids)))

    def _build_cause(self, request: PostFilterRequest, plan: Preemption, decision_id: str) -> EvictionCause:
        """Return the content of the victims' Events."""
        subject = subject_of(request.preemptor)
        preempted_by = f"Preempted by {subject.kind.lower()} {subject.uid}"
        if isinstance(subject, Item):
            note = f"{preempted_by} on node {self._name_of_sole_candidate(plan)}"
            return EvictionCause(note, decision_id=decision_id)
        root = ObjectRef(subject.kind, subject.namespace, subject.name, subject.uid)
        # A tree has no single Node, so the note has the word "cluster" in place of a Node's name.
        return EvictionCause(f"{preempted_by} on node cluster", root, decision_id)
