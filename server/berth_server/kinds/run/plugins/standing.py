"""Keeps the capacity of standing reservations from other Runs."""

from typing import ClassVar

from berth_server.framework.standing import StandingReservations


class RuntimePodStandingReservations(StandingReservations):
    """Filter: the Run must fit beside the capacity that is kept on the Runtime Pod."""

    NAME: ClassVar[str] = "RuntimePodStandingReservations"
