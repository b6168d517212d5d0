"""Eligibility: which reason is reported when an item cannot be planned now, and when a retry delay ends."""

from typing import Any

import pytest

from berth_server.kinds.run.eligibility import RunEligibility, retry_ends
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.clock import FOR_EVER, SECOND
from berth_server.objects.eligibility import AlreadyAssigned, Ineligible, Invalid, Member
from berth_server.objects.item import Item
from berth_server.objects.timestamps import instant
from testkit.builders import MONOTONIC, NOW, item

WAITS: dict[str, Any] = {"attempt": 2, "retry_from": NOW}
INVALID: dict[str, Any] = {"requests": {"gpu": "-1"}}
UNSUPPORTED: dict[str, Any] = {"affinity": 7}
CANCELLED: dict[str, Any] = {"cancelRequested": True}


def word(judged: Item) -> str:
    """Summarize the item's eligibility as a short string."""
    match RunEligibility().ineligibility(judged, wall=NOW, monotonic=MONOTONIC):
        case None:
            return "eligible"
        case AlreadyAssigned(candidate=found):
            return f"AlreadyAssigned {found.name}".strip()
        case Ineligible(why=why):
            return why.value
        case Invalid(violations=violations):
            return violations[0].reason
        case Member(group=group):
            return f"Member {group}"


@pytest.mark.parametrize(
    ("judged", "want"),
    [
        pytest.param(item(), "eligible", id="Pending"),
        pytest.param(item(phase="", labels={}), "eligible", id="no phase"),
        # Each case takes precedence over all later ones.
        pytest.param(item(on="p1", terminating=True, group="g", **CANCELLED), "AlreadyAssigned p1", id="assigned"),
        pytest.param(item(on="p1", phase="Odd", **INVALID), "AlreadyAssigned p1", id="assigned in an unknown phase"),
        pytest.param(
            item(phase="Running", terminating=True), "AlreadyAssigned", id="active, assigned to nobody knows what"
        ),
        pytest.param(item(phase="Failed", on="p1", terminating=True, **CANCELLED), "Terminal", id="terminal"),
        pytest.param(item(terminating=True, runtime="", group="g", **CANCELLED), "Terminating", id="terminating"),
        pytest.param(item(phase="Odd", runtime="", **CANCELLED, **UNSUPPORTED), "Cancelled", id="cancelled"),
        pytest.param(item(phase="Odd", runtime="", group="g", **UNSUPPORTED), "NoRuntime", id="no runtime"),
        pytest.param(item(runtime=None, **INVALID), "NoRuntime", id="a null runtime"),
        pytest.param(item(runtime=["py"], **INVALID), "UnsupportedField", id="a runtime of another type"),
        pytest.param(item(phase="Odd", group="g", **INVALID), "UnsupportedField", id="an unknown phase"),
        pytest.param(item(group="g", **UNSUPPORTED, **INVALID), "UnsupportedField", id="unsupported wins over invalid"),
        pytest.param(item(group="g", **WAITS, **INVALID), "InvalidResources", id="invalid"),
        pytest.param(item(group="g", workspace="", **WAITS), "InvalidWorkspaceReference", id="an empty workspace"),
        pytest.param(item(group="g", **WAITS), "Member g", id="member of a group"),
        pytest.param(item(group="", **WAITS), "Member", id="a link that can't be parsed holds"),
        pytest.param(item(**WAITS), "RetryDelay", id="waits for its retry"),
    ],
)
def test_what_an_item_is_told(judged: Item, want: str) -> None:
    """Permanent reasons take precedence over temporary ones."""
    assert word(judged).strip() == want


def test_membership_and_delay_are_not_settled() -> None:
    """A dry run ignores both. `settled` returns only reasons that last until the item itself changes."""
    assert RunEligibility().lasting_ineligibility(item(group="g", **WAITS)) is None


def test_details_name_what_is_wrong() -> None:
    """The result names the unsupported value, the invalid path or the assigned candidate."""
    unknown = RunEligibility().lasting_ineligibility(item(phase="Odd"))
    assert isinstance(unknown, Ineligible)
    assert unknown.detail == 'status.phase: this version does not support the value "Odd"'
    unsupported = RunEligibility().lasting_ineligibility(item(**UNSUPPORTED))
    assert isinstance(unsupported, Ineligible)
    assert unsupported.detail == "spec.affinity: this version does not support the value 7"
    invalid = RunEligibility().lasting_ineligibility(item(**INVALID))
    assert isinstance(invalid, Invalid)
    (violation,) = invalid.violations
    assert (violation.reason, violation.field) == ("InvalidResources", "spec.resources.requests.gpu")
    assert RunEligibility().lasting_ineligibility(item(on="p1")) == AlreadyAssigned(CandidateRef("p1", "ns/p1"))


@pytest.mark.parametrize(
    ("attempt", "backoff", "since", "seen", "want"),
    [
        pytest.param(2, None, 0.0, 0.0, 1.0, id="1 s by default"),
        pytest.param(3, None, 0.0, 0.0, 2.0, id="doubled with every attempt"),
        pytest.param(2, "5s", 0.0, 0.0, 5.0, id="as the policy says"),
        pytest.param(4, "5s", 0.0, 0.0, 20.0, id="its backoff, doubled twice"),
        pytest.param(5, "10s", 0.0, 0.0, 60.0, id="at most a minute"),
        pytest.param(1000, None, 0.0, 0.0, 60.0, id="a thousand attempts"),
        pytest.param(6, "0s", 0.0, 0.0, 16.0, id="0s is not set"),
        pytest.param(2, "10s", -4.0, 0.0, 6.0, id="it ended 4 s ago by its stamp"),
        pytest.param(2, "10s", 0.0, -4.0, 6.0, id="it was first seen 4 s ago"),
        pytest.param(2, "10s", 3600.0, 0.0, 10.0, id="another machine's clock is an hour ahead"),
        pytest.param(2, "10s", -3600.0, 0.0, None, id="over long ago by its stamp"),
        pytest.param(2, "10s", -10.0, 0.0, None, id="over right now"),
        pytest.param(2, "10s", None, -3.0, 7.0, id="ended at no known time: from first sight"),
    ],
)
def test_retry_delay(attempt: int, backoff: str | None, since: float | None, seen: float, want: float | None) -> None:
    """The delay is backoff * 2^(attempt-2), at most 60 s, from the earlier of timestamp and first observation."""
    policy: dict[str, Any] = {} if backoff is None else {"retryPolicy": {"backoff": backoff}}
    retry_from = FOR_EVER if since is None else NOW + round(since * SECOND)
    judged = item(attempt=attempt, retry_from=retry_from, retry_seen=MONOTONIC + seen, **policy)
    found = RunEligibility().delayed(judged, wall=NOW, monotonic=MONOTONIC)
    if want is None:
        assert found is None
        assert RunEligibility().ineligibility(judged, wall=NOW, monotonic=MONOTONIC) is None
        return
    assert found is not None
    assert found.until == instant(NOW + round(want * SECOND))
    assert retry_ends(judged, wall=NOW, monotonic=MONOTONIC) == pytest.approx(MONOTONIC + want)


def test_without_a_former_end_there_is_no_delay() -> None:
    """A Run with no recorded end of an earlier attempt is tried at once."""
    assert retry_ends(item(attempt=5), wall=NOW, monotonic=MONOTONIC) is None
