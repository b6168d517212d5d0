"""One pool, with the rule of order of docs/reference/runs.md in plain Python.

| name | what holds |
|---|---|
| ORDER | A place goes to the first Run that fits. |
| URGENT | No lower priority takes a slot while a large Run that could use the slot has nothing kept for it. |
| KEPT | Nothing is kept for a Run that needs only a slot, or beyond `maxReservations` on the Pods that it could use. |
| IDLE | No Run waits where it fits, unless that Pod is kept for a higher priority or for a Run that is due. |
| STARVE | A due Run starts in time, unless a higher priority waits. |

Berth looks for due Runs only every few seconds. So the model knows which Runs may be due, and which must be.
"""

from collections import Counter
from dataclasses import dataclass, field
from fractions import Fraction
from itertools import permutations
from math import inf

from testkit.queueing.last_served import LastServed

RESERVE_AFTER = 20
MAX_RESERVATIONS = 2
LONGEST_RUN = 10
CHECK_SECONDS = 5


@dataclass(eq=False)
class Run:
    name: str
    number: int
    created: float
    team: str
    priority: int
    requests: dict
    is_session: bool = False
    workspace_on: str = ""
    label: str = ""
    joins: str = ""
    avoids: str = ""
    ends: float = inf
    may_be_due_at: float = inf
    must_be_due_at: float = inf
    overdue_seconds: float = 0

    @property
    def is_large(self):
        return self.is_session or self.requests["runs"] > 1


@dataclass(eq=False)
class Pod:
    name: str
    capacity: dict
    runs: list = field(default_factory=list)


class Pool:
    def __init__(self, name, teams, *, has_shares):
        self.name = name
        self.teams = teams
        self.has_shares = has_shares
        self.pods = {}
        self.waiting = {}
        """By name, the oldest first."""
        self.last_served = LastServed()
        self.kept = {}
        """The standing reservations that the service states: the recipient's name -> the Pod's name."""
        self.now = 0

    # --- what holds -------------------------------------------------------------------------------------------------

    def check_order(self, run, pod):
        assert self.fits(run, pod), f"{run} does not fit on {pod}"
        ranks = {team: self.rank_of(team) for team in self.teams}
        own_order = self.order(run, ranks, run.may_be_due_at, slack=-inf)
        for other in self.waiting.values():
            if self.order(other, ranks, other.must_be_due_at, slack=0) < own_order:
                assert not self.has_place(other), f"ORDER at {self.now}: {run} passes over {other}"
            if other.priority > run.priority and other.is_large and self.could_fit(other, pod):
                assert self.kept, f"URGENT at {self.now}: {run} takes a slot from {other}"

    def check_rest(self):
        assert any(map(self._is_within_limit, permutations(self.kept))), f"KEPT at {self.now}: {self.kept}"
        for name in self.kept:
            run = self.waiting[name]
            assert run.is_large or run.label or len(run.requests) > 1, f"KEPT at {self.now}: {run} needs only a slot"
        for run in self.waiting.values():
            assert not self.has_place(run), f"IDLE at {self.now}: {run} fits"

    def _is_within_limit(self, recipients):
        """Whether each recipient, in this order, finds fewer than MAX_RESERVATIONS on the Pods that it could use."""
        priorities = [self.waiting[name].priority for name in recipients]
        if priorities != sorted(priorities, reverse=True):
            return False  # within a priority any order may be right: one who was given up on goes to the back
        for position, name in enumerate(recipients):
            usable = {pod.name for pod in self.pods.values() if self.could_fit(self.waiting[name], pod)}
            if sum(self.kept[earlier] in usable for earlier in recipients[:position]) >= MAX_RESERVATIONS:
                return False
        return True

    def run_expired_timers(self, now):
        """Start the clocks of the Runs that have become the oldest, and check that no due Run waits too long."""
        seconds = now - self.now
        viable = [run for run in self.waiting.values() if any(self.could_fit(run, pod) for pod in self.pods.values())]
        self._start_clocks(viable)
        self.now = now
        for run in viable:
            if run.must_be_due_at < inf and self._gives_way(run, viable):
                run.must_be_due_at = max(run.must_be_due_at, now + 2 * CHECK_SECONDS)

        # Each other team may have a Run that was due earlier, which drains a Pod and then runs.
        limit = (2 * LONGEST_RUN + CHECK_SECONDS) * (len(self.teams) if self.has_shares else 1 + MAX_RESERVATIONS)
        highest = max((run.priority for run in viable), default=0)
        for run in viable:
            is_overdue = run.must_be_due_at <= now and run.priority == highest
            run.overdue_seconds = run.overdue_seconds + seconds if is_overdue else 0
            assert run.overdue_seconds <= limit, f"STARVE at {now}: {run}"

    def _start_clocks(self, viable):
        oldest = {}
        stuck = set()
        for run in viable:
            cohort = run.team if self.has_shares else "", run.priority
            if oldest.setdefault(cohort, run) is run or cohort in stuck:
                run.may_be_due_at = min(run.may_be_due_at, self.now + RESERVE_AFTER)
            if run.may_be_due_at + RESERVE_AFTER <= self.now:
                stuck.add(cohort)
        firsts = set(oldest.values())
        latest = self.now + RESERVE_AFTER + 2 * CHECK_SECONDS
        for run in self.waiting.values():
            run.must_be_due_at = min(run.must_be_due_at, latest) if run in firsts else inf

    def _gives_way(self, run, viable):
        """Whether the Run needs just any slot, its team has most slots, and a team without any waits."""
        if not self.has_shares or run.is_large or run.workspace_on or len(run.requests) > 1:
            return False
        slots = Counter()
        for pod in self.pods.values():
            for placed in pod.runs:
                slots[placed.team] += (pod.capacity if placed.is_session else placed.requests)["runs"]
        has_most = 2 * slots[run.team] > sum(pod.capacity["runs"] for pod in self.pods.values())
        return has_most and any(other.priority == run.priority and not slots[other.team] for other in viable)

    # --- the order --------------------------------------------------------------------------------------------------

    def order(self, run, ranks, due_at, slack):
        """Return a Run's sort key. Of two due Runs either may go first, which `slack` allows for."""
        if not self.has_shares:
            return -run.priority, run.number
        return -run.priority, (-1, slack) if due_at <= self.now else ranks[run.team], run.number

    def placed(self):
        return [run for pod in self.pods.values() for run in pod.runs]

    def rank_of(self, team):
        total = Counter()
        used = Counter()
        for pod in self.pods.values():
            total.update(pod.capacity)
            for run in pod.runs:
                if run.team == team:
                    used.update(pod.capacity if run.is_session else run.requests)
        share = max((Fraction(used[resource], total[resource]) for resource in total), default=0)
        return share, self.last_served.get(team, 0)

    def is_due(self, run):
        """Whether a Pod that is kept for the Run may be closed to its own priority."""
        is_old = run.created + RESERVE_AFTER <= self.now
        return is_old and (not self.has_shares or run.may_be_due_at < inf or self._is_oldest(run))

    def _is_oldest(self, run):
        cohort = (each for each in self.waiting.values() if (each.team, each.priority) == (run.team, run.priority))
        older = [each for each in cohort if each.number < run.number]
        return not any(self.could_fit(each, pod) for each in older for pod in self.pods.values())

    # --- the filters ------------------------------------------------------------------------------------------------

    def has_place(self, run):
        return any(self.fits(run, pod) and not self.is_kept_from(run, pod) for pod in self.pods.values())

    def is_kept_from(self, run, pod):
        recipients = [self.waiting[name] for name, kept in self.kept.items() if kept == pod.name and name != run.name]
        return any(each.priority + self.is_due(each) > run.priority for each in recipients)

    def fits(self, run, pod):
        for resource, amount in run.requests.items():
            if amount + sum(other.requests.get(resource, 0) for other in pod.runs) > pod.capacity.get(resource, 0):
                return False
        return self.could_fit(run, pod) and not any(_repels(run, other) or _repels(other, run) for other in pod.runs)

    def could_fit(self, run, pod):
        """Whether the Run would fit once the Runs in its way have ended."""
        if run.workspace_on not in ("", pod.name):
            return False
        if run.joins:
            hosts = [each for each in self.pods.values() if any(other.label == run.joins for other in each.runs)]
            if pod not in hosts and (hosts or run.label != run.joins):
                return False
        return all(amount <= pod.capacity.get(resource, 0) for resource, amount in run.requests.items())

    # --- changes ----------------------------------------------------------------------------------------------------

    def submit(self, run):
        self.last_served.meet(run.team, self.waiting.values(), self.placed())
        self.waiting[run.name] = run

    def place(self, run, pod):
        del self.waiting[run.name]
        pod.runs.append(run)
        self.last_served.serve(run.team)

    def restart(self):
        self.last_served = LastServed((run.team, 0) for run in (*self.waiting.values(), *self.placed()))
        for run in self.waiting.values():
            run.may_be_due_at = run.must_be_due_at = inf


def _repels(run, other):
    return run.is_session or (run.avoids and run.avoids == other.label)
