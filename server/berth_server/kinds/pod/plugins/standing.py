"""Keeps other Pods from the capacity that a standing reservation has gathered for a Pod that has waited long.

`framework.standing` has the logic. This subclass gives the filter its name and message for Pods.
"""

from typing import ClassVar

from berth_server.framework.standing import StandingReservations


class NodeStandingReservations(StandingReservations):
    """Filter: the Pod must fit beside the capacity that is kept on the Node."""

    NAME: ClassVar[str] = "NodeStandingReservations"
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) were reserved for pods that have waited longer",)
