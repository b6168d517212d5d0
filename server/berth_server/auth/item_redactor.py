"""Hides the names of other tenants' Pods and Runs in an answer.

An answer about the caller's own Pod may name other items, such as the victims of a preemption or a terminating Pod that
is in the way. The caller sees such a name only if it may list the items of that namespace.
"""

from collections.abc import Container, Sequence
from dataclasses import replace

from berth_server.api.explanation import ExplainResult
from berth_server.api.preemption import PreviewResult
from berth_server.api.simulation import StepResult
from berth_server.auth import rights
from berth_server.auth.access import Authorizer
from berth_server.objects.advice import Cause, Remedy


class ItemRedactor:
    """Each method finds the namespaces that a result names, checks the current caller's right there, and redacts."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    async def redact_explanation(self, answer: ExplainResult) -> ExplainResult:
        """Hide the other items in the cause and in the remedies."""
        cause = await self._redact_cause(answer.cause)
        if not answer.remedies:
            return replace(answer, cause=cause)
        return replace(answer, cause=cause, remedies=await self.redact_remedies(answer.remedies))

    async def redact_step(self, step: StepResult) -> StepResult:
        """Hide the other items in the result for one workload of a simulation."""
        cause = await self._redact_cause(step.cause)
        if step.preemption is None:
            return replace(step, cause=cause)
        return replace(step, cause=cause, preemption=await self.redact_preview(step.preemption))

    async def redact_preview(self, answer: PreviewResult) -> PreviewResult:
        """Hide the victims of a preemption, and their PodDisruptionBudgets."""
        named_namespaces = _namespaces_named_in(answer)
        visible_namespaces = await self._visible_among(named_namespaces)
        if visible_namespaces == named_namespaces:
            return answer
        return _redact_evictions(answer, visible_namespaces)

    async def redact_remedies(self, remedies: Sequence[Remedy]) -> list[Remedy]:
        """Hide the terminating items whose end a remedy waits for."""
        named_namespaces: set[str] = set()
        for remedy in remedies:
            named_namespaces.update(item.namespace for item in remedy.awaited)
        return _redact_awaited(remedies, await self._visible_among(named_namespaces))

    async def _redact_cause(self, cause: Cause | None) -> Cause | None:
        if cause is None:
            return None
        named_namespaces = {other_item.namespace for other_item in cause.mentions}
        return _redact_mentions(cause, await self._visible_among(named_namespaces))

    async def _visible_among(self, namespaces: set[str]) -> set[str]:
        """Return the namespaces in which the caller may list items."""
        if not namespaces:
            return namespaces
        if await self._authorizer.allows(rights.ITEMS):  # a right without a namespace is cluster-wide
            return namespaces
        return {name for name in namespaces if await self._authorizer.allows(rights.ITEMS.within(name))}


def _redact_awaited(remedies: Sequence[Remedy], visible: Container[str]) -> list[Remedy]:
    """Return remedies that name terminating items only in the `visible` namespaces. `count` still counts all."""
    redacted = []
    for remedy in remedies:
        visible_items = [item for item in remedy.awaited if item.namespace in visible]
        redacted.append(replace(remedy, awaited=visible_items))
    return redacted


def _redact_mentions(cause: Cause, visible: Container[str]) -> Cause:
    """Return a cause that names other items only in the `visible` namespaces."""
    # A fact about another item begins with that item's title, which is replaced.
    facts = cause.facts
    for other_item in cause.mentions:
        if other_item.namespace not in visible:
            facts = [fact.replace(f"{other_item.title} ", "A Pod that you may not list ") for fact in facts]
    return replace(cause, facts=facts, mentions=())


def _namespaces_named_in(answer: PreviewResult) -> set[str]:
    """Return the namespaces of the victims and awaited items. A budget shares the namespace of its victims."""
    return {victim.namespace for victim in (*answer.evictions.victims, *answer.evictions.awaited)}


def _redact_evictions(answer: PreviewResult, visible: Container[str]) -> PreviewResult:
    """Return a preview that names victims and budgets only in the `visible` namespaces, and counts the others."""
    evictions = answer.evictions
    shown = replace(
        evictions,
        victims=[victim for victim in evictions.victims if victim.namespace in visible],
        awaited=[victim for victim in evictions.awaited if victim.namespace in visible],
        budgets=[budget for budget in evictions.budgets if budget.namespace in visible],
    )
    return replace(answer, evictions=shown)
