"""`queue` in the configuration file: the policy of standing reservations."""

from typing import Annotated

from msgspec import Meta

from berth_server.config.values import duration
from berth_server.objects.frozen import Frozen


class QueueConfig(Frozen):
    """Durations are in seconds."""

    reserve_after: Annotated[float, duration(zero="never")] = 300.0
    """How long an item or group waits before its standing reservation blocks others. 0 also turns steering off."""
    max_reservations: Annotated[int, Meta(ge=1, le=64)] = 4
    """The most standing reservations in the whole cluster, including those that only steer. New Nodes need none."""
    give_up_after: Annotated[float, duration()] = 1800.0
    """How long a standing reservation may last without progress, and how long a Node counts as new for steering."""
