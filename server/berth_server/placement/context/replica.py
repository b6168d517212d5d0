"""Whether this process is the leader, and where the leader is if it is not.

Leader election writes these fields. Calls that need the leader read them, and tell the client where to go instead.
"""

from collections.abc import Callable

from berth_server.api.errors import PlacementError, Reason


class Replica:
    """This process and its role. Only leader election changes it."""

    has_lease: Callable[[], bool]
    """Asks the election whether the Lease still holds. Once a leader has got False, it never gets True again."""

    def __init__(self, instance: str, *, leader: bool = True, elects: bool = False) -> None:
        self.instance = instance
        self._is_promoted = leader
        self.has_lease = lambda: True
        self.is_taking_over = False
        """Whether it leads, but is still deriving the standing reservations. Calls get NO_LEADER meanwhile."""
        self.elects = elects
        """Whether this replica takes part in leader election or observes it."""
        self.knows_other_leader = False
        """Whether another replica is known to be the leader."""
        self.address = ""
        """The address of that leader, if it advertises one."""
        self.extender = ""
        """The URL of that leader's HTTP extender, if it has one."""
        self.tls_name = ""
        """A name in that leader's certificate, if it has one."""
        self.shared_lease_notice = ""
        """What to tell users whenever another scheduler holds the Lease. Empty unless the Lease is shared."""
        self.displaced_by = ""
        """That notice while another scheduler does hold the Lease, and otherwise empty."""

    @property
    def leader(self) -> bool:
        """Whether this replica leads now.

        Having been promoted is not enough. A process that was frozen beyond its Lease can get a call before its
        election runs again.
        """
        return self._is_promoted and self.has_lease()

    @leader.setter
    def leader(self, is_promoted: bool) -> None:
        self._is_promoted = is_promoted

    def not_leader(self) -> PlacementError:
        """Return the error for a call that needs the leader: NOT_LEADER, or NO_LEADER if none is known."""
        is_leader_unknown = self.elects and not self.knows_other_leader
        if self.is_taking_over or is_leader_unknown:
            return PlacementError(
                Reason.NO_LEADER, "there is no leader at the moment: try again shortly. Filter and Score still work."
            )
        if self.displaced_by:
            return PlacementError(Reason.NOT_LEADER, f"{self.displaced_by}.", metadata={"leader": "OtherScheduler"})
        leader = f"the leader at {self.address}" if self.address else "the leader"
        known = {"leader_address": self.address, "leader_tls_name": self.tls_name}
        return PlacementError(
            Reason.NOT_LEADER,
            f"this replica is not the leader: call {leader}, or call Filter or Score with"
            " read.consistency CONSISTENCY_ANY.",
            metadata={key: value for key, value in known.items() if value},
        )
