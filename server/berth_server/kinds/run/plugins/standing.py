"""Registers the filter for standing reservations under its name for Runs. The logic is in `framework.standing`.

A standing reservation keeps freed capacity for a Run or a group that has waited long, so that other Runs do not take
it.
"""

from typing import ClassVar

from berth_server.framework.standing import StandingReservations


class RuntimePodStandingReservations(StandingReservations):
    """Filter: the Run must fit beside the capacity that is kept on the Runtime Pod."""

    NAME: ClassVar[str] = "RuntimePodStandingReservations"
