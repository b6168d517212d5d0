"""Joins the cause of a pending item with its remedies, for Explain and for ExplainPending alike."""

from dataclasses import replace
from typing import Final

from berth_server.api.explanation import ExplainResult
from berth_server.api.requests import ExistingItem, ItemRef
from berth_server.api.verdict import VerdictCode
from berth_server.inspection.explain.causes import CauseFinder, WaitCause
from berth_server.inspection.remedies.pending import RemedyFinder
from berth_server.objects.advice import Cause
from berth_server.objects.item import Item

_WAITING: Final = "WaitingForTermination"


class Advisor:
    """Serves one call. Items whose kind has no advice pass through it unchanged."""

    def __init__(self, causes: CauseFinder, remedies: RemedyFinder) -> None:
        self._causes = causes
        self._remedies = remedies

    async def cause(self, item: Item, ref: ItemRef) -> WaitCause:
        """Return why an item waits. If it only has to wait for terminating items, that is the cause."""
        wait = await self._causes.of(item, is_stored=isinstance(ref, ExistingItem))
        # Other members may meet a member's affinity, so its own filters prove nothing.
        if wait.cause is None or (wait.is_lasting and not item.group) or not _needs_remedy(wait):
            return wait
        waiting = await self._remedies.waiting(item, ref)
        if not waiting.proven:
            return wait
        count = waiting.proven[0].count
        clause = f"it waits for a terminating {item.kind}" if count == 1 else f"it waits for terminating {item.kind}s"
        facts = [f"For now, {wait.cause.message}.", *wait.cause.facts]
        summary = f"waiting for terminating {item.kind}s ({wait.summary})"
        return replace(wait, summary=summary, cause=Cause(_WAITING, clause, facts, public=clause))

    async def advised(self, answer: ExplainResult, item: Item, ref: ItemRef, wait: WaitCause) -> ExplainResult:
        """Add the result of `cause`, and the remedies, to the item's explanation."""
        if wait.cause is None:
            # Capacity for one member does not place its group.
            return replace(answer, would_fit_if=()) if item.group else answer
        if not _needs_remedy(wait):
            return replace(answer, cause=wait.cause)
        if wait.cause.reason == _WAITING:
            remedies = await self._remedies.waiting(item, ref)
        else:
            remedies = await self._remedies.changes(item, ref, wait.domain)
        return replace(
            answer,
            cause=wait.cause,
            remedies=remedies.proven,
            remedies_incomplete=remedies.incomplete,
            would_fit_if=[remedy.phrase for remedy in remedies.proven],
        )


def _needs_remedy(wait: WaitCause) -> bool:
    return wait.unschedulable and wait.verdict.code is VerdictCode.UNSCHEDULABLE
