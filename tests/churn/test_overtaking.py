"""The notes that excuse an overtaken caller in the churn test. They must excuse nothing else."""

import pytest

from berth_server.queue.key import QueueKey
from berth_server.queue.precedence import Precedence
from testkit.churn.overtaking import noting_in

POOL = ("Pod", "", "")


@pytest.mark.parametrize(
    ("woken_priority", "spent_seconds", "want_first", "want_notes"),
    [
        pytest.param(9, 0, "woken", "", id="allowance left"),
        pytest.param(9, 10, None, "rival\n", id="allowance spent"),
        pytest.param(0, 10, None, "", id="equal priority"),
    ],
)
def test_only_a_spent_allowance_is_noted(tmp_path, woken_priority, spent_seconds, want_first, want_notes):
    notes = tmp_path / "notes"
    notes.touch()
    precedence = Precedence()
    precedence.add(QueueKey("woken", POOL, woken_priority, 0))
    precedence.allowance.charge(0, spent_seconds)
    with noting_in(notes):
        assert precedence.above(QueueKey("rival", POOL, 0, 1), spent_seconds) == want_first
    assert notes.read_text() == want_notes
