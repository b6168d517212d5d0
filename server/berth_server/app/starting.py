"""Loads the cluster and prepares the first decision, for `berth-server serve` and for an embedded server alike."""

from berth_server.app.wiring import Parts
from berth_server.placement.cycle.warm_ups import build_shared_indexes


async def start_service(parts: Parts, *, builds_indexes: bool) -> None:
    """Return once the service may answer calls, and a driver may start.

    With `builds_indexes`, the filters' indexes are built now, so that the first decision need not build them.
    """
    if parts.candidacy is not None:
        await parts.candidacy.read_lease_before_listing()

    # On a real cluster, do not wait for an optional resource whose list fails.
    await parts.service.start(needs_all=parts.connection is None)
    if builds_indexes:
        await build_shared_indexes(parts.service.reader)

    if parts.run_watches is not None:
        for watch in parts.run_watches:
            await watch.check()

    # With leader election, the replica derives the standing reservations later, when it becomes the leader.
    if parts.candidacy is None and not parts.is_dump:
        await parts.service.derive_standing_reservations()
