"""The benchmark of ordinary days counts all work, repeats itself, and flags what is clearly worse."""

import pytest

from benchmarks.days import outcomes
from benchmarks.days.__main__ import main
from benchmarks.days.days import NAMED, Class, Incident, day_named
from benchmarks.days.outcomes import Outcome, Tally, total, what_is_worse
from benchmarks.days.play import Play, play
from benchmarks.days.rules import RULES
from benchmarks.days.work import draw_work

SEEDS = [str(seed) for seed in range(1, 61)]


def all_work(day, **options):
    outcome, _ = play(Play(day, **options))
    return total([outcome], *Class)


def test_a_small_day_counts_each_task_and_the_drain():
    name = "quiet-announced-drain"
    outcome, story = play(Play(name))
    assert outcome.tallies[Class.TASK].count == len(draw_work(name, day_named(name)))
    assert outcome.tallies[Incident.DRAIN] == Tally(waits={0: 1})
    assert "The drain at 180 s took 0 s." in story


def test_the_seeds_draw_every_class_and_incident():
    days = [day_named(seed) for seed in SEEDS]
    drawn = {name for day in days for name in (*day.loads, *(event.what for event in day.events))}
    only_named = {Class.URGENT_SESSION, Incident.CORDON, Incident.BROKEN_ROLLOUT, Incident.DEAD_NODE}
    only_named |= {Class.STEADY_TASK, Class.CHAINS, Class.FAN_OUT, Incident.STUCK_POD, Incident.DELETED_STEP}
    assert drawn == {*Class, *Incident} - only_named


@pytest.mark.costly
def test_the_last_release_has_played_the_days_as_they_are():
    recorded = {day: outcome.checksum for day, outcome in outcomes.read(outcomes.RELEASED).items()}
    assert recorded == {day: outcomes.checksum_of(day) for day in (*NAMED, *SEEDS)}


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        pytest.param(Tally(waits={5: 10}), Tally(waits={9: 10}), [], id="a few seconds more"),
        pytest.param(Tally(waits={200: 10}), Tally(waits={240: 10}), [], id="a fifth more"),
        pytest.param(Tally(lost=40, waits={90: 10}), Tally(waits={0: 50}), [], id="better"),
        pytest.param(Tally(lost=20), Tally(lost=24), [], id="a few more beside many losses"),
        pytest.param(Tally(waits={5: 1}), Tally(waits={60: 1}), [], id="one is unlucky"),
        pytest.param(Tally(hung=3), Tally(lost=3), [], id="lost in place of hung"),
        pytest.param(Tally(waits={0: 9}), Tally(lost=1, waits={0: 8}), ["tasks lost or hung 0 -> 1"], id="lost"),
        pytest.param(Tally(waits={0: 3}), Tally(hung=3), ["tasks lost or hung 0 -> 3"], id="all hang"),
        pytest.param(Tally(waits={5: 100}), Tally(waits={60: 100}), ["tasks mean 5 -> 60 s"], id="all wait"),
        pytest.param(Tally(waits={0: 99}), Tally(waits={0: 88, 99: 11}), ["tasks p90 0 -> 99 s"], id="some wait"),
    ],
)
def test_only_a_clear_difference_is_flagged(before, after, expected):
    assert list(what_is_worse(Outcome("1", 0, {"tasks": before}), Outcome("1", 0, {"tasks": after}))) == expected


@pytest.mark.parametrize(("before", "after", "is_flagged"), [(0, 300, False), (0, 301, True), (2000, 3000, False)])
def test_a_much_longer_pause_of_healthy_pods_is_flagged(before, after, is_flagged):
    assert any(what_is_worse(Outcome("1", 0, {}, before), Outcome("1", 0, {}, after))) == is_flagged


@pytest.mark.costly
@pytest.mark.parametrize(("day", "want_paused"), [("sweep-reaches-all-pods", True), ("quiet-broken-pod", False)])
def test_only_the_pauses_of_healthy_pods_count(day, want_paused):
    outcome, _ = play(Play(day))
    assert bool(outcome.paused_seconds) == want_paused


@pytest.mark.costly
def test_the_story_names_a_deleted_step():
    _, story = play(Play("deleted-step"))
    assert "was deleted." in story


def test_each_rule_has_a_named_day_of_its_own_and_can_be_switched_off():
    assert len({rule.day for rule in RULES.values()} & NAMED.keys()) == len(RULES)
    for rule in RULES.values():
        with rule.switched_off() as replacement:
            assert replacement() == rule.neutral_result


@pytest.mark.slow
@pytest.mark.parametrize("name", RULES)
def test_the_day_of_a_rule_is_clearly_worse_without_it(name):
    with_rule, without = (play(Play(RULES[name].day, without=off))[0] for off in ("", name))
    assert any(what_is_worse(with_rule, without))


@pytest.mark.parametrize(("lost", "is_flagged"), [(4, False), (5, True)])
def test_a_few_losses_beside_a_broken_pod_are_chance(lost, is_flagged):
    before, after = (Outcome("busy-broken-pod", 0, {"tasks": Tally(lost=count)}) for count in (0, lost))
    assert any(what_is_worse(before, after)) == is_flagged


@pytest.mark.parametrize(("worse", "better", "is_flagged"), [(7, 0, True), (6, 0, False), (9, 3, False), (0, 9, False)])
@pytest.mark.parametrize(
    ("name", "tally_of"),
    [
        pytest.param("tasks", lambda amount: Tally(lost=amount), id="lost"),
        pytest.param("tasks", lambda amount: Tally(waits={5 * amount: 9}), id="waits"),
        pytest.param("drain", lambda amount: Tally(waits={60 * amount: 1}), id="drains"),
    ],
)
def test_a_small_harm_on_many_days_is_flagged(name, tally_of, worse, better, is_flagged):
    amounts = dict(zip(SEEDS, [2] * worse + [0] * better + [1] * 5, strict=False))
    before = {day: Outcome(day, 0, {name: tally_of(1)}) for day in amounts}
    after = {day: Outcome(day, 0, {name: tally_of(amount)}) for day, amount in amounts.items()}
    assert any(outcomes.what_is_worse_on_many_days(before, after)) == is_flagged


def test_a_slightly_longer_wait_is_not_flagged_even_on_all_days():
    before, after = ({day: Outcome(day, 0, {"tasks": Tally(waits={wait: 9})}) for day in SEEDS} for wait in (20, 22))
    assert not any(outcomes.what_is_worse_on_many_days(before, after))


@pytest.mark.costly
def test_a_saved_day_repeats_itself_and_is_flagged_against_a_better_one(tmp_path, capsys):
    name = "sudden-drain"
    file = tmp_path / "saved.jsonl"
    main(["--only", name, "--save", str(file)])
    saved = outcomes.read(file)
    assert saved == {name: play(Play(name))[0]}

    saved[name].tallies[Class.TASK].lost = 0
    outcomes.write(file, saved)
    main(["--only", name, "--against", str(file)])
    finding, summary = capsys.readouterr().out.splitlines()[-2:]
    assert finding.startswith("tasks lost or hung 0 -> ")
    assert finding.endswith(f"make bench NAME=days AGAINST={file} ONLY={name}")
    assert summary == "1 of 1 days are clearly worse than in saved.jsonl."


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        pytest.param(["--only", "monday"], "'monday' is no day", id="name"),
        pytest.param(["--only", "9-3"], "'9-3' is no day", id="range"),
        pytest.param(["--without", "luck"], "invalid choice: 'luck'", id="rule"),
        pytest.param(["--against", "missing.jsonl"], "missing.jsonl has no outcomes", id="missing file"),
        pytest.param(["--against", __file__], "test_days.py has no outcomes", id="other file"),
        pytest.param(["--save", "missing/days.jsonl"], "does not exist", id="missing folder"),
    ],
)
def test_bad_arguments_are_refused_before_any_day_is_played(arguments, expected, capsys):
    with pytest.raises(SystemExit) as refusal:
        main(arguments)
    assert expected in f"{refusal.value} {capsys.readouterr().err}"


@pytest.mark.costly
@pytest.mark.parametrize("day", ["quiet-broken-pod", "busy-broken-pod", "quiet-announced-drain"])
def test_placement_saves_most_runs(day):
    assert 4 * all_work(day).undone < all_work(day, has_berth=False).undone


@pytest.mark.costly
@pytest.mark.parametrize("day", ["lasting-cordon", "faulty-trickle", "faulty-burst"])
def test_healthy_runs_wait_no_longer(day):
    under_berth = all_work(day)
    assert under_berth.undone == 0
    assert under_berth.mean <= 1.05 * all_work(day, has_berth=False).mean
