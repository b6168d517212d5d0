"""Keeps the capacity of standing reservations from other Pods."""

from typing import ClassVar

from berth_server.framework.standing import StandingReservations


class NodeStandingReservations(StandingReservations):
    """See StandingReservations."""

    NAME: ClassVar[str] = "NodeStandingReservations"
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) were reserved for pods that have waited longer",)
