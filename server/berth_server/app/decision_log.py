"""`--log-decisions on`: logs each decision. It reads the decision buffer, outside the scheduling cycle."""

from berth_server.api.decisions import Decision, DecisionsRequest
from berth_server.inspection.watch import HEARTBEAT_SECONDS
from berth_server.objects.steps import ShortSteps
from berth_server.observability.logging import Log
from berth_server.placement.service import PlacementService


async def log_decisions(service: PlacementService, log: Log) -> None:
    """Log decisions until cancelled."""
    last_read_id = ""
    let_other_tasks_run = ShortSteps(service.clock)
    while True:
        # If no decision is made within HEARTBEAT_SECONDS, the batch is empty.
        batch = await service.decisions.read(DecisionsRequest(since_id=last_read_id, wait=HEARTBEAT_SECONDS))
        last_read_id = batch.resume_id

        if batch.gap is not None:
            log.warning("decisions were made faster than they could be logged", missed=batch.gap.missed)
        for decision in batch.decisions:
            _log_decision(decision, log)
            await let_other_tasks_run()


def _log_decision(decision: Decision, log: Log) -> None:
    # A decision about a group has a placement for each member, which are too many for one line.
    placement_count = len(decision.result.placements)
    result = f"{placement_count} members reserved" if placement_count > 1 else str(decision.result)
    log.info(
        "decision",
        decision_id=decision.id,
        namespace=decision.namespace,
        item=f"{decision.kind}/{decision.name}",
        run_uid=decision.uid,
        generation=decision.generation,
        result=result,
    )
