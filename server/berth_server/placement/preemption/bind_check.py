"""Finds out whether a preemptor could be bound, so that nobody is evicted for an item that the API server refuses."""

import asyncio
from dataclasses import dataclass
from typing import Final

from berth_server.api.ports import KubeError, OutcomeUnknownError, RefusedError
from berth_server.objects.writes import Binding
from berth_server.placement.binding.retries import Retries
from berth_server.placement.context.api_client import ApiClient, outgoing
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.search.result import Preemption

TIMEOUT_SECONDS: Final = 1.0
"""The driver waits for the answer, so a slow webhook must not hold it up for longer."""


@dataclass(frozen=True, slots=True)
class BindCheck:
    """Sends a dry run of one binding, which passes through authorization and admission and changes nothing."""

    _reader: Reader
    _api: ApiClient
    _retries: Retries

    async def objection(self, plan: Preemption) -> str:
        """Return why the plan's members are not expected to be bound, or ""."""
        member = max(plan.placed, key=lambda member: self._retries.failures(member.item.uid).count)
        item, candidate = member.item, self._reader.state.candidates[member.candidate]
        failures = self._retries.failures(item.uid)
        is_binding = isinstance(self._reader.kind(item).writes.assignment(candidate), Binding)
        # A dry run tells nothing about claims, and other assignments have none. So their history must decide.
        if failures.is_persistent and (failures.in_pre_bind or not is_binding):
            return f"the last {failures.count} binds of {item.title} have failed"
        if not is_binding:
            return ""
        refusal = f"the API server refuses to bind {item.title}"
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await self._api.store.dry_run_bind(outgoing(item).ref, candidate.name)
        except (KubeError, TimeoutError) as error:
            if isinstance(error, RefusedError) and error.code:
                return f"{refusal}: {error.code} {error.reason}"
            if isinstance(error, OutcomeUnknownError) and error.status:
                return f"{refusal}: {error.status}"
            return f"the last bind of {item.title} has failed" if failures.count else ""
        return ""
