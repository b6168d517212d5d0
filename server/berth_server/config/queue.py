"""`queue` in the configuration file: the policy of standing reservations."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class QueueConfig:
    """Durations are in seconds."""

    reserve_after: float = 300.0
    """How long an item or group waits before it can get a standing reservation; 0 turns them off."""
    max_reservations: int = 4
    give_up_after: float = 1800.0
    """How long a standing reservation may last without progress."""
