"""The election state machine, which uses only the observed Lease and the replica's own clock."""

import pytest

from berth_server.kube.client.connection import WRITE_CONNECT_SECONDS
from berth_server.kube.client.sessions import UNACKNOWLEDGED_SECONDS
from berth_server.kube.election.election import Election, LeaderState, LeaseRecord
from berth_server.kube.write_timeout import SHORT_SECONDS
from berth_server.objects.lease_timing import Timing

TIMING = Timing()
ME, OTHER = "me", "other"
THEIRS = LeaseRecord(OTHER, 15.0, "then", "then", 3, "o:1", "7")


def leading(at: float = 100.0) -> Election:
    """Return an election won by a proposal that was sent at time `at`."""
    election = Election(ME)
    won(election, "t", at)
    return election


def won(election: Election, stamp: str, at: float, *, answered: float = 0.1) -> None:
    """Simulate a successful Lease write that is sent at `at` and answered `answered` seconds later."""
    proposal = election.proposal(at, stamp, "me:1")
    assert proposal is not None
    election.record_proposal(proposal, at)
    election.record_lease(proposal, at + answered)


def standing_of(election: Election) -> LeaderState:
    return election.state


def test_a_lease_that_is_not_there_is_taken_at_once() -> None:
    election = Election(ME)
    election.record_lease(None, 0.0)
    assert election.proposal(0.0, "t", "me:1") == LeaseRecord(ME, 15.0, "t", "t", 0, "me:1")


@pytest.mark.parametrize(
    ("record", "seen_again", "want_free_at"),
    [
        pytest.param(THEIRS, (), 15.0, id="silent-since-it-was-first-seen"),
        pytest.param(THEIRS, (LeaseRecord(OTHER, 15.0, "later", "then", 3, "o:1", "8"),), 20.0, id="renewed"),
        pytest.param(THEIRS, (THEIRS,), 15.0, id="the-same-again-is-no-renewal"),
        pytest.param(THEIRS, (None,), 15.0, id="deleted-and-its-holder-may-not-know"),
        pytest.param(LeaseRecord(OTHER, 40.0, version="1"), (), 40.0, id="who-asks-for-longer-gets-it"),
        pytest.param(LeaseRecord(OTHER, 1.0, version="1"), (), 15.0, id="who-asks-for-less-does-not"),
        pytest.param(LeaseRecord(OTHER, -5.0, version="1"), (), 15.0, id="nonsense"),
        pytest.param(LeaseRecord("", 1.0, version="1"), (), 0.0, id="released"),
    ],
)
def test_when_it_is_free(record: LeaseRecord, seen_again: tuple[LeaseRecord | None, ...], want_free_at: float) -> None:
    """The Lease is free once its duration (at least 15 s) has passed since the last observed change."""
    election = Election(ME)
    election.record_lease(record, 0.0)
    for each in seen_again:
        election.record_lease(each, 5.0)
    just_before = election.proposal(want_free_at - 0.001, "t", "")
    assert (just_before is None) == (want_free_at > 0)
    taken = election.proposal(want_free_at, "t", "")
    assert taken is not None
    assert (taken.holder, taken.transitions) == (ME, record.transitions + 1)


def test_a_renewal_counts_from_when_it_was_sent() -> None:
    """A response that takes 3 s does not extend the lease, because other replicas may have seen the write earlier."""
    election = leading(at=100.0)
    won(election, "u", 102.0, answered=3.0)
    assert election.admit_write(102.0 + 5.0)
    assert not election.admit_write(102.0 + 5.001)


def test_an_unanswered_shorter_renewal_ends_the_extra_time() -> None:
    """That renewal may have been applied, and the others then wait only 15 s."""
    election = leading(at=100.0)
    election.begin_long_write(29.0)
    longer = election.proposal(102.0, "u", "")
    assert longer is not None
    election.record_proposal(longer, 102.0)
    assert election.covered_extra_seconds() == 0
    election.record_lease(longer, 102.1)
    assert election.covered_extra_seconds() == 29
    election.end_long_write(29.0, may_land=False)
    shorter = election.proposal(104.0, "v", "")
    assert shorter is not None
    election.record_proposal(shorter, 104.0)
    assert (election.admit_write(104.0, 29.0), election.admit_write(104.0)) == (False, True)


def test_who_can_not_renew_gives_up() -> None:
    """The leader gives up for good after 10 s, before another replica can take over."""
    election = leading(at=100.0)
    election.check_renew_deadline(109.999)
    assert standing_of(election) is LeaderState.LEADING
    election.check_renew_deadline(110.0)
    assert standing_of(election) is LeaderState.LOST
    assert election.proposal(110.0, "u", "") is None
    election.record_lease(LeaseRecord(ME, 15.0, "t", "t", 0, "", "1"), 111.0)
    assert not election.admit_write(111.0)


@pytest.mark.parametrize(
    "seen",
    [pytest.param(THEIRS, id="taken"), pytest.param(LeaseRecord("", 1.0, "x", version="9"), id="released-by-somebody")],
)
def test_who_sees_another_holder_has_lost(seen: LeaseRecord) -> None:
    """Leadership is lost at once, even if the lease had time left."""
    election = leading()
    election.record_lease(seen, 101.0)
    assert standing_of(election) is LeaderState.LOST
    assert not election.admit_write(101.0)


def test_an_own_renewal_whose_answer_was_lost_is_recognised() -> None:
    """The leader recognizes its own renewal on the next read, and counts it from the time it was sent."""
    election = leading(at=100.0)
    proposal = election.proposal(104.0, "u", "me:1")
    assert proposal is not None
    election.record_proposal(proposal, 104.0)
    election.record_lease(proposal, 108.0)
    election.check_renew_deadline(110.5)
    assert standing_of(election) is LeaderState.LEADING
    assert election.admit_write(109.0)
    assert not election.admit_write(109.001)


def test_an_own_first_proposal_that_lands_too_late_is_renewed_first() -> None:
    """A proposal sent 10 s ago is too old to lead on, but the replica can renew its own Lease without waiting."""
    election = Election(ME)
    election.record_lease(None, 0.0)
    proposal = election.proposal(0.0, "t", "")
    assert proposal is not None
    election.record_proposal(proposal, 0.0)
    election.record_lease(proposal, 10.0)
    assert standing_of(election) is LeaderState.WAITING
    won(election, "u", 10.0)
    assert standing_of(election) is LeaderState.LEADING


def test_a_name_that_is_found_in_the_lease_is_nothing_to_lead_by() -> None:
    """This also holds just after boot, when the monotonic clock is still below the renew deadline."""
    election = Election(ME)
    election.record_lease(LeaseRecord(ME, 15.0, "of another process", version="1"), 3.0)
    assert standing_of(election) is LeaderState.WAITING


def test_a_renewal_is_sent_two_seconds_after_the_last_one_was() -> None:
    """The interval ignores response latency, so a slow API server does not keep the leader from writing."""
    election = leading(at=100.0)
    won(election, "u", 102.0, answered=1.5)
    assert election.seconds_to_next_step(103.5) == 0.5
    won(election, "v", 104.0, answered=2.5)
    assert election.seconds_to_next_step(106.5) == 0.5  # the rest after a slow renewal


def test_a_leader_whose_lease_is_deleted_makes_it_again() -> None:
    """Other replicas still wait for the full lease duration, so none of them leads in the meantime."""
    election = leading()
    election.record_lease(None, 101.0)
    assert standing_of(election) is LeaderState.LEADING
    assert election.is_lease_missing
    assert election.proposal(101.0, "u", "me:1") == LeaseRecord(ME, 15.0, "u", "t", 0, "me:1")


def test_who_is_no_candidate_never_proposes() -> None:
    """A reader only observes which replica leads."""
    election = Election(ME, candidate=False)
    election.record_lease(None, 0.0)
    assert election.proposal(0.0, "t", "") is None
    election.record_lease(THEIRS, 0.0)
    assert election.proposal(100.0, "t", "") is None
    assert election.leader(14.0) == THEIRS
    assert election.leader(15.0) is None


def test_a_write_has_its_whole_time_before_anybody_else_leads() -> None:
    """With the default timing, a write sent at the last allowed moment ends a second before the lease expires."""
    assert TIMING.renew + TIMING.margin < TIMING.lease
    assert not list(TIMING.faults())
    assert TIMING.write >= WRITE_CONNECT_SECONDS + UNACKNOWLEDGED_SECONDS + SHORT_SECONDS


def test_a_stuck_leader_writes_nothing_after_its_renew_deadline():
    """The Lease would still cover the write, and the election loop has not run since."""
    election = Election(ME, Timing(137, 107, 26))
    won(election, "t", 0.0)
    assert (election.admit_write(106.9), election.admit_write(107.0)) == (True, False)
