"""Finds out whether a preemptor could be bound, so that nobody is evicted for an item that the API server refuses.

A dry run of a binding passes through authorization and admission, so a webhook can make it hang. It must never be
awaited in a scheduling cycle, which only reads the last result.
"""

from dataclasses import dataclass, field

from berth_server.api.ports import KubeError, OutcomeUnknownError, RefusedError
from berth_server.groups.model.outcome import Placed
from berth_server.objects.writes import Binding
from berth_server.placement.binding.retries import Retries
from berth_server.placement.context.api_client import ApiClient, outgoing
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.nominator import is_waiting
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.wakeups import Wakeups
from berth_server.placement.preemption.writes import WriteTasks


@dataclass(eq=False)
class BindCheck:
    """Tries the binding of one member of each plan. Not thread-safe."""

    _reader: Reader
    _api: ApiClient
    _retries: Retries
    _tasks: WriteTasks
    _wakeups: Wakeups
    _failed: dict[str, str] = field(default_factory=dict)
    """Why the last dry run of a waiting item failed, by its UID."""
    _repeating: set[str] = field(default_factory=set)
    """The UIDs of the preemptors whose dry run is being repeated."""

    def objection(self, preemptor: str, plan: Preemption) -> str:
        """Return why the plan's members are not expected to be bound, or "".

        A failed dry run is repeated in the background, and its success wakes the key `preemptor`. Starting the
        preemption to find that out would hold the capacity again and again.
        """
        member = self._most_doubtful(plan)
        failures = self._retries.failures(member.item.uid)
        # A dry run tells nothing about claims, and other assignments have none. So their history must decide.
        if failures.is_persistent and (failures.in_pre_bind or not self._target(member)):
            return f"the last {failures.count} binds of {member.item.title} have failed"
        why = self._failed.get(member.item.uid, "")
        if why and preemptor not in self._repeating:
            self._repeating.add(preemptor)
            self._tasks.start(self._repeat(preemptor, plan), f"repeat the dry run of {preemptor}")
        return why

    async def dry_run(self, plan: Preemption) -> str | None:
        """Return "" if the API server would bind, None if it has not decided, or else why it refuses."""
        member = self._most_doubtful(plan)
        item, target = member.item, self._target(member)
        if not target:
            return ""
        try:
            # They are a tenant of their own, because other preemptors may have victims in this namespace.
            async with self._tasks.slots.take(("dry runs", item.namespace)):
                await self._api.store.dry_run_bind(outgoing(item).ref, target)
        except KubeError as error:
            status = _refusal(error)
            refusal = f"the API server refuses to bind {item.title}: {status}" if status else None
            if is_waiting(self._reader.state.items.get(item.uid)):  # otherwise nothing would forget it
                self._failed[item.uid] = refusal or f"the API server has not accepted a dry run to bind {item.title}"
            return refusal
        self.forget(item.uid)
        return ""

    def forget(self, uid: str) -> None:
        """Forget the failed dry run of an item."""
        self._failed.pop(uid, None)

    async def _repeat(self, preemptor: str, plan: Preemption) -> None:
        try:
            if await self.dry_run(plan) == "":
                self._wakeups.now(preemptor, skip_backoff=True)
        finally:
            self._repeating.discard(preemptor)

    def _most_doubtful(self, plan: Preemption) -> Placed:
        def doubt(member: Placed) -> tuple[bool, int]:
            return member.item.uid in self._failed, self._retries.failures(member.item.uid).count

        return max(plan.placed, key=doubt)

    def _target(self, member: Placed) -> str:
        """Return the name of a member's candidate, or "" if that is gone or the assignment is no binding."""
        candidate = self._reader.state.candidates.get(member.candidate)
        if candidate is None:
            return ""
        assignment = self._reader.kind(member.item).writes.assignment(candidate)
        return candidate.name if isinstance(assignment, Binding) else ""


def _refusal(error: KubeError) -> str:
    """Return the status with which the API server has refused, or "" if another try may succeed."""
    if isinstance(error, RefusedError) and error.code:
        return f"{error.code} {error.reason}"
    return error.status if isinstance(error, OutcomeUnknownError) else ""
