"""`--log-decisions on`: logs each decision. It reads the decision buffer, outside the scheduling cycle."""

from berth_server.api.decisions import DecisionsRequest
from berth_server.inspection.watch import HEARTBEAT_SECONDS
from berth_server.objects.steps import ShortSteps
from berth_server.observability.logging import Log
from berth_server.placement.service import PlacementService


async def log_decisions(service: PlacementService, log: Log) -> None:
    """Log decisions until cancelled."""
    since_id = ""
    pause = ShortSteps(service.clock)
    while True:
        answer = await service.decisions.read(DecisionsRequest(since_id, wait=HEARTBEAT_SECONDS))
        since_id = answer.resume_id
        if answer.gap is not None:
            log.warning("decisions were made faster than they could be logged", missed=answer.gap.missed)
        for decision in answer.decisions:
            placements = decision.result.placements
            log.info(
                "decision",
                decision_id=decision.id,
                namespace=decision.namespace,
                item=f"{decision.kind}/{decision.name}",
                run_uid=decision.uid,
                generation=decision.generation,
                result=f"{len(placements)} members reserved" if len(placements) > 1 else str(decision.result),
            )
            await pause()
