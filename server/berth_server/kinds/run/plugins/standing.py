"""Keeps the capacity of standing reservations from other Runs."""

from typing import ClassVar

from berth_server.framework.standing import StandingReservations


class RuntimePodStandingReservations(StandingReservations):
    """See StandingReservations."""

    NAME: ClassVar[str] = "RuntimePodStandingReservations"
