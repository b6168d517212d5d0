"""The failure messages for the groups of a tree, which match kube-scheduler 1.38."""

import pytest

from berth_server.groups.model.outcome import Outcome, OutcomeCode
from berth_server.groups.model.tree import Composite, Leaf
from berth_server.groups.status import SCHEDULER_ERROR, UNSCHEDULABLE, GroupFailure, failures

DRIVER, WORKERS, SPARE = (Leaf(name, 1, uid=name) for name in ("driver", "workers", "spare"))
TEAM = Composite("team", 2, (DRIVER, WORKERS), uid="team")
ROOT = Composite("root", 2, (TEAM, SPARE), uid="root")
FAILED_ROOT = GroupFailure(UNSCHEDULABLE, 'ancestor composite pod group "root" is unschedulable', own=False)
FAILED_TEAM = GroupFailure(UNSCHEDULABLE, 'ancestor composite pod group "team" is unschedulable', own=False)
ERROR_ABOVE = GroupFailure(SCHEDULER_ERROR, 'ancestor composite pod group "root" encountered an error', own=False)


def fits(group: Leaf | Composite, *children: Outcome) -> Outcome:
    return Outcome(group, OutcomeCode.FITS, children=children)


def full(group: Leaf | Composite, message: str, *children: Outcome) -> Outcome:
    """Return the outcome of an unschedulable group."""
    return Outcome(group, OutcomeCode.UNSCHEDULABLE, message=message, children=children)


@pytest.mark.parametrize(
    ("outcome", "want"),
    [
        pytest.param(fits(ROOT, fits(TEAM, fits(DRIVER), fits(WORKERS)), fits(SPARE)), {}, id="all go"),
        pytest.param(
            fits(ROOT, fits(TEAM, fits(DRIVER), fits(WORKERS)), full(SPARE, "no room")),
            {"spare": GroupFailure(UNSCHEDULABLE, "no room")},
            id="a child that is not needed",
        ),
        pytest.param(
            full(ROOT, "too few", full(TEAM, "no team", fits(DRIVER), full(WORKERS, "no room")), fits(SPARE)),
            {
                "root": GroupFailure(UNSCHEDULABLE, "too few"),
                "team": GroupFailure(UNSCHEDULABLE, "no team"),
                "driver": FAILED_TEAM,
                "workers": GroupFailure(UNSCHEDULABLE, "no room"),
                "spare": FAILED_ROOT,
            },
            id="each names the nearest above it that failed",
        ),
        pytest.param(
            full(ROOT, "too few", full(TEAM, "no team", full(DRIVER, "no room"))),
            {
                "root": GroupFailure(UNSCHEDULABLE, "too few"),
                "team": GroupFailure(UNSCHEDULABLE, "no team"),
                "driver": GroupFailure(UNSCHEDULABLE, "no room"),
                "workers": FAILED_TEAM,
                "spare": FAILED_ROOT,
            },
            id="those that nobody came to",
        ),
        pytest.param(
            Outcome(ROOT, OutcomeCode.ERROR, message="a plugin failed"),
            {
                "root": GroupFailure(SCHEDULER_ERROR, "a plugin failed"),
                "team": ERROR_ABOVE,
                "driver": ERROR_ABOVE,
                "workers": ERROR_ABOVE,
                "spare": ERROR_ABOVE,
            },
            id="an error",
        ),
        pytest.param(
            Outcome(SPARE, OutcomeCode.UNRESOLVABLE, message="too few members"),
            {"spare": GroupFailure(UNSCHEDULABLE, "too few members")},
            id="room would not help: the same word",
        ),
        pytest.param(
            Outcome(SPARE, OutcomeCode.ERROR, message="x" * 5000),
            {"spare": GroupFailure(SCHEDULER_ERROR, "x" * 1024)},
            id="a text has an end",
        ),
    ],
)
def test_failures(outcome: Outcome, want: dict[str, GroupFailure]) -> None:
    """A group that failed gives its own reason; the others name the nearest ancestor that failed."""
    assert failures(outcome) == want
