"""The metric labels that every kind must define."""

import pytest

from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.changes import ChangeKind
from testkit.harness import new_metrics
from testkit.kinds import pod_kind


@pytest.mark.parametrize("kind", [run_kind(), pod_kind(Ownership())], ids=["Run", "Pod"])
def test_every_change_is_counted_under_one_label(kind) -> None:
    """Groups wait for changes that no plugin of the kind lists, and a wake-up without a label would end the watch."""
    words, metrics = kind.messages, new_metrics()
    assert sorted([*words.wakeups, *words.causes]) == sorted(ChangeKind)
    assert set(words.wakeups.values()) <= set(metrics.pending_run_wakeups)
    assert set(words.causes.values()) <= set(metrics.queue_activations)
