"""The record of one pending item's failed binds. `health` keeps these records.

The record tells whether the item may keep its place for another retry, and under which workload the brake counts it.
"""

from math import inf
from typing import Final

from berth_server.objects.frozen import Mutable
from berth_server.objects.workload import Workload

HELD_RETRIES: Final = 6
"""For how many retries an item keeps its place after a failed bind.

With the usual backoff, these take 35 s. An item that still fails then must let others have its place.
"""


class ItemFailures(Mutable):
    """The failed binds of one item."""

    count: int = 0
    """How many binds have failed, by a refusal or otherwise. It starts again after a long time without a failure."""
    in_pre_bind: bool = False
    """Whether the last bind failed before the assignment was sent."""
    at: float = -inf
    """The monotonic time of the last failure."""
    reservation_id: str = ""
    """The reservation of the last failure, so that no failure is counted twice."""
    refused_in_workload: Workload | None = None
    """The workload under which the item's refusal is recorded, or None if it was never refused."""
    status: str = ""
    """How the API server has refused the last bind, such as `403 Forbidden`. Empty after another failure."""
    is_final: bool = False
    """The `BindFailure.is_final` of the last failure."""

    @property
    def has_used_up_retries(self) -> bool:
        """Whether the item has failed more than HELD_RETRIES times, so that its place is no longer kept."""
        return self.count > HELD_RETRIES
