"""An entry in backoff goes before later entries of its pool, within a budget of work."""

from dataclasses import replace

import pytest

from berth_server.queue.wait import Wait, WaitReason
from berth_server.queue.woken_entries import BURST_WORK, POSTPONED_WORK, WORK_PER_SECOND, WastedWorkLimiter
from testkit.queueing.queue_entries import FULL, NOW, RELEASED, attempt, drain, entry, fail, pool_of, queue_of
from testkit.queueing.waits import failed


def woken(first, outcome=FULL):
    queue = queue_of(first)
    fail(queue, NOW, outcome)
    queue.on_cluster_event(RELEASED, NOW)
    return queue


@pytest.mark.parametrize("is_group", [False, True], ids=["item", "group"])
@pytest.mark.parametrize(
    ("other", "want"),
    [
        pytest.param(entry("b", priority=0, arrival=0), "a", id="lower priority"),
        pytest.param(entry("b", priority=5, arrival=9), "a", id="younger"),
        pytest.param(entry("b", priority=5, arrival=0), "b", id="older"),
        pytest.param(entry("b", priority=9, arrival=9), "b", id="higher priority"),
        pytest.param(entry("b", pool="ns/js"), "b", id="another pool"),
    ],
)
def test_who_goes_first(other, want, is_group):
    queue = woken(replace(entry("a", priority=5, arrival=1), is_group=is_group))
    queue.add(other, NOW)
    assert drain(queue)[0] == want


def test_a_group_goes_first_in_each_of_its_pools():
    queue = woken(replace(entry("a", priority=5), is_group=True, others=(pool_of("ns/js"),)))
    queue.add(entry("b", pool="ns/js"), NOW)
    assert drain(queue) == ["a", "b"]


@pytest.mark.parametrize("reason", [WaitReason.PREEMPTING, WaitReason.NOMINATED], ids=lambda reason: reason.value)
@pytest.mark.parametrize("is_group", [False, True], ids=["item", "group"])
def test_only_a_group_whose_victims_terminate_rests(reason, is_group):
    want = "b" if is_group and reason is WaitReason.PREEMPTING else "a"
    queue = woken(replace(entry("a", priority=5), is_group=is_group), replace(FULL, reason=reason))
    queue.add(entry("b"), NOW)
    assert drain(queue)[0] == want


def test_a_backoff_after_an_error_is_kept():
    queue = woken(entry("a", priority=5), failed())
    queue.add(entry("b"), NOW)
    assert drain(queue) == ["b"]


@pytest.mark.parametrize(
    ("share", "priority", "want"),
    [
        pytest.param(0.25, 0, "a", id="equal priority, most of the budget left"),
        pytest.param(0.75, 0, "b", id="equal priority, half spent"),
        pytest.param(0.75, 5, "a", id="higher priority, half spent"),
        pytest.param(1.25, 5, "b", id="higher priority, all spent"),
    ],
)
@pytest.mark.parametrize("seconds", [0, 30], ids=["quick", "slow"])
def test_the_work_of_failed_early_attempts_spends_the_budget(share, priority, want, seconds):
    queue = woken(entry("a", priority=priority))
    queue.add(entry("b", arrival=1), NOW)
    early = attempt(queue, NOW)
    queue.count_work(early, int(share * BURST_WORK))
    queue.done(early, FULL, NOW + seconds)
    queue.on_cluster_event(RELEASED, NOW + seconds)
    assert drain(queue, NOW + seconds)[0] == want


def test_the_budget_recovers():
    allowance = WastedWorkLimiter()
    allowance.charge(100 * BURST_WORK, NOW - 50, NOW)
    assert [allowance.work_left(NOW + seconds) for seconds in (30, 31, 99)] == [0, WORK_PER_SECOND, BURST_WORK]


@pytest.mark.parametrize(
    ("kind", "priority", "want"),
    [("Pod", 5, True), ("Pod", 0, False), ("Run", 0, True)],
    ids=["higher priority", "an older Pod", "an older Run"],
)
def test_an_attempt_is_postponed_for_an_entry_that_is_woken_after_its_pop(kind, priority, want):
    pool = RELEASED.pool._replace(kind=kind)
    queue = queue_of(replace(entry("a", priority=priority), pool=pool))
    fail(queue, NOW)
    queue.add(replace(entry("b", arrival=1), pool=pool), NOW)
    number = attempt(queue, NOW, "b")
    assert not queue.must_postpone(number, NOW)
    queue.on_cluster_event(type(RELEASED)(RELEASED.change, pool), NOW)
    assert queue.must_postpone(number, NOW) is want
    queue.done(number, Wait(WaitReason.POSTPONED), NOW)
    popped = queue.pop(NOW, 1) + queue.pop(NOW, 1)
    assert [(each.entry.uid, queue.must_postpone(each.attempt, NOW)) for each in popped] == [("a", False), ("b", False)]


@pytest.mark.parametrize("batches", [1, 2], ids=["one batch at a time", "two batches in flight"])
@pytest.mark.parametrize("is_group", [False, True], ids=["items", "groups"])
def test_a_batch_passes_none_of_several_woken_entries(is_group, batches):
    queue = queue_of(*(replace(entry(uid, priority=5), is_group=is_group) for uid in "abc"))
    for _ in "abc":
        fail(queue, NOW)
    queue.on_cluster_event(RELEASED, NOW)
    queue.add(entry("z"), NOW)
    planned = []
    for _ in range(4):
        for popped in [one for _ in range(batches) for one in queue.pop(NOW, 2)]:
            if queue.must_postpone(popped.attempt, NOW):
                queue.done(popped.attempt, Wait(WaitReason.POSTPONED), NOW)
            else:
                planned.append(popped.entry.uid)
                queue.done(popped.attempt, None, NOW)
    assert planned == list("abcz")


@pytest.mark.parametrize("kinds", ["gg", "ig", "gi", "ggg"], ids=lambda kinds: f"groups and items: {kinds}")
def test_a_batch_passes_no_woken_entry_of_its_own_priority_beside_groups(kinds):
    """No later entry is postponed for these, so the Pop itself must keep their order."""
    uids = "abc"[: len(kinds)]
    earlier = [replace(entry(uid), is_group=kind == "g") for uid, kind in zip(uids, kinds, strict=True)]
    queue = queue_of(*earlier)
    for _ in uids:
        fail(queue, NOW)
    queue.on_cluster_event(RELEASED, NOW)
    queue.add(entry("z", arrival=9), NOW)
    planned = []
    while batch := queue.pop(NOW, 32):
        for popped in batch:
            planned.append(popped.entry.uid)
            queue.done(popped.attempt, None, NOW)
    assert planned == [*uids, "z"]


def freed(queue):
    queue.on_cluster_event(RELEASED, NOW)


def changed(queue):
    queue.activate("a", NOW)


def quiet(_):
    pass


@pytest.mark.parametrize(
    ("wait", "then", "other", "want"),
    [
        pytest.param(FULL, freed, entry("b"), True, id="capacity is freed"),
        pytest.param(FULL, changed, entry("b"), True, id="the item changes"),
        pytest.param(Wait(WaitReason.NOT_ELIGIBLE), changed, entry("b"), True, id="its caller begins to wait"),
        pytest.param(Wait(WaitReason.POSTPONED), quiet, entry("b"), True, id="it was postponed itself"),
        pytest.param(FULL, quiet, entry("b"), False, id="nothing happens"),
        pytest.param(failed(), changed, entry("b"), False, id="it backs off after an error"),
        pytest.param(FULL, freed, entry("b", priority=5, arrival=9), True, id="a younger Run"),
        pytest.param(FULL, freed, entry("b", priority=5, arrival=-9), False, id="an older Run"),
        pytest.param(FULL, freed, entry("b", pool="ns/js"), False, id="another pool"),
    ],
)
def test_an_entry_whose_done_is_late_still_goes_first(wait, then, other, want):
    queue = woken(entry("a", priority=5))
    late = attempt(queue, NOW, "a")
    queue.mark_snapshot(late, NOW)
    queue.placed_nothing(late, wait, NOW)
    then(queue)
    queue.add(other, NOW)
    assert queue.must_postpone(attempt(queue, NOW, "b"), NOW) is want


def test_a_done_that_never_comes_delays_others_only_within_the_budget():
    queue = queue_of(entry("a", priority=5), entry("b"))
    queue.placed_nothing(attempt(queue, NOW, "a"), FULL, NOW)
    freed(queue)
    for _ in range(BURST_WORK // POSTPONED_WORK):
        postponed = attempt(queue, NOW, "b")
        assert queue.must_postpone(postponed, NOW)
        queue.done(postponed, Wait(WaitReason.POSTPONED), NOW)
    assert not queue.must_postpone(attempt(queue, NOW, "b"), NOW)
