"""Summarizes the members of one declared gang, so that an event does not cost a pass over thousands of Pods.

Berth divides a gang's members into runs, and must check that division whenever a member changes. But most members are
alike: the 1,000 pending Pods of a Job differ only in when they arrived. Such members form a *cohort*. The runs depend
only on the oldest and the newest member of each cohort, and those members together are the *sample*. If an event leaves
the sample as it is, the runs stay as they are.
"""

from bisect import bisect_left, insort
from collections import Counter
from itertools import chain
from typing import TYPE_CHECKING

from berth_server.groups.model.gang_run import GangRun, Membership

if TYPE_CHECKING:
    from berth_server.objects.gang_owners import GangOwner, WorkloadStart


class GangMembers:
    """The members of a gang by cohort and by controller, and the runs that were last derived from them."""

    def __init__(self) -> None:
        # `add` and `remove` keep these fields up to date. A cohort is identified by what `_cohort_of` returns.
        self._arrivals_by_cohort: dict[Membership, list[int]] = {}
        """The arrival times of each cohort's members, sorted."""
        self._sample_by_cohort: dict[Membership, list[Membership]] = {}
        self.has_new_sample = False
        """Whether the runs may have changed since the last `take_sample`."""
        self.uids_by_owner: dict[GangOwner, set[str]] = {}
        self.live_count_by_owner: Counter[GangOwner] = Counter()
        self.placed_uids_by_owner: dict[GangOwner, set[str]] = {}
        """The live members that have a Node."""

        # These fields are set when the gang's groups are derived.
        self.runs: dict[WorkloadStart, GangRun] = {}
        """Each run by the workload that started it, the oldest run first."""
        self.group_name_by_owner: dict[GangOwner, str] = {}
        """The name of the group of each controller's run."""

        self.aliases: dict[str, str] = {}
        """The UID under which the previous leader has stored a run's hold -> the run's UID on this replica."""

    @property
    def is_empty(self) -> bool:
        """Whether the gang has no member left."""
        return not self._arrivals_by_cohort

    def add(self, member: Membership, uid: str) -> None:
        """Add the Pod with this UID."""
        owner = member.owner
        self.uids_by_owner.setdefault(owner, set()).add(uid)
        self.live_count_by_owner[owner] += 1 if member.is_live else 0
        if member.is_placed:
            self.placed_uids_by_owner.setdefault(owner, set()).add(uid)

        cohort = _cohort_of(member)
        arrivals = self._arrivals_by_cohort.setdefault(cohort, [])
        insort(arrivals, member.arrival)
        self._update_sample(cohort)

    def remove(self, member: Membership, uid: str) -> None:
        """Remove the Pod with this UID. `member` must be what it was added with."""
        owner = member.owner
        self.uids_by_owner[owner].remove(uid)
        self.live_count_by_owner[owner] -= 1 if member.is_live else 0
        if member.is_placed:
            self.placed_uids_by_owner[owner].remove(uid)
            if not self.placed_uids_by_owner[owner]:
                del self.placed_uids_by_owner[owner]
        if not self.uids_by_owner[owner]:
            del self.uids_by_owner[owner]
            del self.live_count_by_owner[owner]

        cohort = _cohort_of(member)
        arrivals = self._arrivals_by_cohort[cohort]
        del arrivals[bisect_left(arrivals, member.arrival)]
        self._update_sample(cohort)

    def take_sample(self) -> list[Membership]:
        """Return the oldest and the newest member of each cohort, and reset `has_new_sample`."""
        self.has_new_sample = False
        return list(chain.from_iterable(self._sample_by_cohort.values()))

    def _update_sample(self, cohort: Membership) -> None:
        old_sample = self._sample_by_cohort.get(cohort)
        arrivals = self._arrivals_by_cohort[cohort]
        if arrivals:
            first_and_last = {arrivals[0], arrivals[-1]}
            self._sample_by_cohort[cohort] = [cohort._replace(arrival=arrival) for arrival in first_and_last]
        else:
            del self._arrivals_by_cohort[cohort]
            del self._sample_by_cohort[cohort]

        if self._sample_by_cohort.get(cohort) != old_sample:
            self.has_new_sample = True
        # With several controllers, every Pod of a custom workload matters. For example, the number of Pods decides
        # whether a second RayCluster has a minimum of its own.
        if cohort.owner.shows_pods_before_size and len(self.uids_by_owner) > 1:
            self.has_new_sample = True


def _cohort_of(member: Membership) -> Membership:
    """Return what the members of a cohort have in common, which is everything but the arrival."""
    return member._replace(arrival=0)
