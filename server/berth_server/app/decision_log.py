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
        # Wait for decisions after `since_id`. If none is made within HEARTBEAT_SECONDS, the answer is empty.
        answer = await service.decisions.read(DecisionsRequest(since_id, wait=HEARTBEAT_SECONDS))
        since_id = answer.resume_id
        # A gap means that the buffer has dropped decisions which this loop had not read yet.
        if answer.gap is not None:
            log.warning("decisions were made faster than they could be logged", missed=answer.gap.missed)
        for decision in answer.decisions:
            # A decision about a group has a placement for each member, which are too many for one line.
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
            await pause()  # lets other tasks run during a long batch
