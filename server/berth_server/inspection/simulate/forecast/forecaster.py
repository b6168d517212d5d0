"""Rehearses a drain and an upgrade several times, with other ties and timings, and reports whether the ends agree.

`simulate/runner.py` calls `Forecaster.forecast`, which takes these steps:

1. Rehearse up to 100 times, each time with other choices of `Chance`, which breaks ties, orders events and guesses the
   facts that Berth cannot know. The fork (the simulation's copy of the state) is rolled back in between.
2. Choose the rehearsal to report: the first in which everything passes, or else the very first.
3. For each rollout that got stuck in any rehearsal, look for a strategy with which it completes.
4. Report a workload as "it depends" if it passes in the chosen rehearsal and fails in another.

For example, a Deployment with maxUnavailable 1 has one old Pod on each of two full Nodes. Its two new Pods are half as
large, and may run only on the first Node. The controller may delete either old Pod first, and only one choice frees the
right Node. So the answer is that it depends on ties.

A *rehearsal* is one play of the drain and the upgrade. It is *tight* if a Pod had to wait or to preempt. A *doubt* is a
fact that Berth cannot know, such as whether a Job ends.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import Completion, Step, StepForecast, StepResult
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.framework.extension_points import CustomPluginError
from berth_server.inspection.controllers.chance import Chance
from berth_server.inspection.controllers.refusals import ALL_AT_ONCE
from berth_server.inspection.simulate.changes import Editor
from berth_server.inspection.simulate.forecast.drain import DrainRehearsal
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.upgrade import UpgradeRehearsal
from berth_server.inspection.simulate.limits import LimitReachedError, limit_reached
from berth_server.inspection.simulate.preemptor import result_key
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.updates import IntOrPercent, Strategy, UpdatePolicy

_TIME_MARGIN: Final = 2
"""Time is set aside for rehearsals that take this many times as long as the slowest so far."""

FEWEST_REHEARSALS: Final = 4
_USUAL_REHEARSALS: Final = 20
_MOST_REHEARSALS: Final = 100
_MAX_CYCLES: Final = 4000
"""The scheduling cycles that all rehearsals together may take, unless FEWEST_REHEARSALS need more.

A large change is bounded by its work and not only by time, so that the answer does not depend on the machine.
"""
PLAIN_REHEARSAL: Final = 0
"""The number of the first rehearsal, in which nothing varies."""
_PESSIMISTIC_REHEARSAL: Final = 1
"""The number of the rehearsal in which every doubt ends badly."""
# Caveats. Each names what Berth did not evaluate.
_OUT_OF_TIME: Final = "other ties and timings; the time ran out before enough were tried (see --timeout)"
_TOO_LARGE: Final = "other ties and timings; the change is too large to try enough of them"


@dataclass(frozen=True)
class Ending:
    """How one rehearsal has ended.

    Attributes:
        number: Selects the rehearsal's `Chance`. The same number gives the same ending again.
        results: By the path of their step in the request or, for evicted items, by the title of their owner.
        chance: Has the assumptions that were made.
        cycles: The work that the rehearsal took, in scheduling cycles.
        was_tight: Whether a Pod that the request asks about had to wait or to preempt.
        is_broken_off: Whether a limit of the simulation, or a failing custom plugin, has ended the rehearsal early.
    """

    number: int
    results: Mapping[str, StepResult]
    chance: Chance
    cycles: int
    was_tight: bool
    is_broken_off: bool

    @property
    def failed_keys(self) -> list[str]:
        """The keys of the results that do not fit or get stuck."""
        return [key for key, result in self.results.items() if not result.passes]


class Forecaster:
    """Serves one simulation. Afterwards the fork is as the reported rehearsal has left it. Raises PlacementError."""

    def __init__(
        self,
        survey: Survey,
        editor: Editor,
        steps: Sequence[Step],
        place_others: Callable[[], Awaitable[list[StepResult]]],
    ) -> None:
        """Note the present state of the fork, from which every rehearsal starts.

        Args:
            survey: The facts about the cluster, and the fork.
            editor: Has applied the request's changes. It knows the drained Nodes, and the items to evict from them.
            steps: The updated workloads whose controller Berth has a model of.
            place_others: Places the request's other steps, such as gangs, and returns their results.
        """
        self._survey = survey
        # Another change of the request may have removed an item already.
        self._evicted = [item for item in editor.items_to_evict if item.uid in survey.fork.items]
        self._drained = frozenset(editor.drained_names)
        self._steps = steps
        self._place_others = place_others
        self._reset = survey.checkpoint()
        self._ending_on_fork: Ending | None = None
        """The ending of the latest rehearsal, which the fork still shows."""
        self._longest_seconds = 0.0
        """The duration of the slowest rehearsal so far."""

    async def forecast(self) -> list[StepResult]:
        """Return a result for each owner of evicted items, and for each step.

        In a step's result, `step.field` is the step's path in the request. For evicted items that path is empty.
        """
        await self._survey.collect_facts()
        endings = await self._rehearse_several_times()
        failures = first_failures(endings)
        fixes = {} if self._survey.stops_at_first_failure else await self._find_better_strategies(failures)
        reported = await self._replay_for_report(_ending_to_report(endings))

        # Only a success is in doubt after too few rehearsals.
        too_few_caveat = None if reported.failed_keys else caveat_if_too_few(endings)
        results = []
        for key in reported.results:
            result = _result_with_doubts(key, reported, failures.get(key), too_few_caveat)
            results.append(_with_fix(result, fixes.get(key)))
        return results

    async def _rehearse_several_times(self) -> list[Ending]:
        """Play the steps in different orders of events, until there are enough endings or the time is up."""
        endings = [await self._rehearse(PLAIN_REHEARSAL, self._steps, forces_stuck_rollouts=True)]
        while len(endings) < wanted_rehearsals(endings) and self._has_time():
            if self._survey.stops_at_first_failure and endings[-1].failed_keys:
                break
            ending = await self._rehearse(len(endings), self._steps)
            if ending.is_broken_off:
                break
            endings.append(ending)
        return endings

    def _has_time(self) -> bool:
        """Whether enough time is left for one more rehearsal, and then to repeat the reported one, with a margin."""
        limits = self._survey.limits
        seconds_for_two = 2 * _TIME_MARGIN * self._longest_seconds
        return limits.clock.monotonic() + seconds_for_two < limits.until

    async def _find_better_strategies(self, failures: Mapping[str, Ending]) -> dict[str, str]:
        """Return, by step, the advice for the mildest change of strategy with which a stuck rollout completes."""
        # A strategy must pass the first rehearsals, and also those in which something got stuck.
        failed_numbers = {ending.number for ending in failures.values()}
        numbers = sorted(failed_numbers.union(range(FEWEST_REHEARSALS)))

        fixes: dict[str, str] = {}
        for loosen in (allow_one_more_unavailable, stop_all_at_once):
            strategies = {}
            for key, ending in failures.items():
                if key in fixes:
                    continue  # a milder change helps already
                if strategy := loosen(ending.results[key]):
                    strategies[key] = strategy
            fixes |= await self._proven_advice(strategies, numbers)
        return fixes

    async def _proven_advice(
        self, strategies: "Mapping[str, LooserStrategy]", numbers: Sequence[int]
    ) -> dict[str, str]:
        """Apply all strategies together. Return the advice of those that pass each of the numbered rehearsals."""
        steps = [_with_strategy(step, strategies.get(step.field)) for step in self._steps]
        passing_keys = list(strategies)
        for number in numbers:
            if not passing_keys or not self._has_time():
                return {}
            ending = await self._rehearse(number, steps)
            failed_keys = ending.failed_keys
            passing_keys = [key for key in passing_keys if key not in failed_keys]
        return {key: strategies[key].advice for key in passing_keys}

    async def _replay_for_report(self, ending: Ending) -> Ending:
        """Play a rehearsal again, unless the fork still shows its end and its stuck rollouts were forced."""
        has_forced_stuck_rollouts = ending.number == PLAIN_REHEARSAL
        if ending is self._ending_on_fork and has_forced_stuck_rollouts:
            return ending
        return await self._rehearse(ending.number, self._steps, forces_stuck_rollouts=True)

    async def _rehearse(self, number: int, steps: Sequence[Step], *, forces_stuck_rollouts: bool = False) -> Ending:
        """Roll the fork back, and play the drain and then the upgrade.

        With `forces_stuck_rollouts`, the old Pods of a stuck rollout are removed at the end, to find out whether its
        final Pods would fit. The report says that too.
        """
        clock = self._survey.limits.clock
        started = clock.monotonic()
        rehearsal = await self._begin_rehearsal(number)
        other_results: list[StepResult] = []

        async def place_others() -> None:
            other_results.extend(await self._place_others())

        drain = DrainRehearsal(rehearsal, self._drained)
        await drain.prepare(self._evicted)
        why_broken_off = await _run_play(drain.play())
        results = await drain.results(why_broken_off)

        rehearsal.scheduler.may_preempt &= self._survey.upgrade_preempts
        upgrade = UpgradeRehearsal(rehearsal)
        await upgrade.prepare(steps)
        if why_broken_off is None:
            why_broken_off = await _run_play(upgrade.play(place_others, forces_stuck_rollouts=forces_stuck_rollouts))
        results += await upgrade.results(why_broken_off)
        # If the play was broken off before it placed the other steps, they still need their results.
        results += other_results or await self._place_others()

        self._ending_on_fork = Ending(
            number,
            {result_key(result): result for result in results},
            rehearsal.chance,
            cycles=_total_cycles(rehearsal, other_results),
            was_tight=rehearsal.was_tight,
            is_broken_off=why_broken_off is not None,
        )
        self._longest_seconds = max(self._longest_seconds, clock.monotonic() - started)
        return self._ending_on_fork

    async def _begin_rehearsal(self, number: int) -> Rehearsal:
        await self._reset()
        rehearsal = Rehearsal(self._survey, chance_for(number))
        # Workloads with Pending or terminating Pods take part too, because they take or free capacity meanwhile.
        for key in self._survey.changing_workloads:
            if key not in self._survey.replaced_by_steps:
                await rehearsal.join(key)
        return rehearsal


async def _run_play(play: Awaitable[None]) -> Verdict | None:
    """Run a play. Return why it was broken off, or None if it got to its end."""
    try:
        await play
    except CustomPluginError as error:
        return Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, str(error))
    except LimitReachedError as error:
        return limit_reached(str(error))
    return None


def _total_cycles(rehearsal: Rehearsal, other_results: Sequence[StepResult]) -> int:
    """Return the work of a rehearsal. Each item of the other steps counts as a scheduling cycle."""
    if rehearsal.cycles == 0:
        return 0  # says that no controller needed a place, so that one rehearsal may be enough
    return rehearsal.cycles + sum(result.items for result in other_results)


def _with_strategy(step: Step, strategy: "LooserStrategy | None") -> Step:
    return step if strategy is None else replace(step, update=strategy.policy)


def _ending_to_report(endings: Sequence[Ending]) -> Ending:
    """Return the first ending in which everything passes, or else the very first."""
    for ending in endings:
        if not ending.failed_keys:
            return ending
    return endings[0]


def _result_with_doubts(key: str, reported: Ending, failure: Ending | None, too_few_caveat: str | None) -> StepResult:
    """Return a workload's result with what puts it in doubt. `failure` is a rehearsal in which it failed, if any."""
    result = reported.results[key]
    if result.passes and failure is not None:
        cause = describe_difference(reported.chance, failure.chance)
        return _as_uncertain(result, failure.results[key], cause)
    if too_few_caveat and not _is_untouched(result):
        return replace(result, caveats=[*result.caveats, too_few_caveat])
    return result


def _as_uncertain(good: StepResult, bad: StepResult, cause: str) -> StepResult:
    """Return the `good` result as "it depends on `cause`", with the blocker and the fix of the `bad` one.

    The cause is a caveat too, for callers that do not know forecasts.
    """
    # A step that was only placed, such as a gang, has no forecast.
    stuck = bad.forecast or StepForecast(Completion.STUCK, bad.verdict)
    forecast = replace(stuck, outcome=Completion.DEPENDS, depends_on=cause)
    return replace(good, forecast=forecast, rollout=bad.rollout, caveats=[*good.caveats, cause])


def _is_untouched(result: StepResult) -> bool:
    """Whether an update neither replaces nor adds a Pod of the workload."""
    adds_pods = result.items > result.existing  # it wants more Pods than it has
    return result.rollout is not None and not result.rollout.replaces_pods and not adds_pods


def _with_fix(result: StepResult, fix: str | None) -> StepResult:
    """Put a change of strategy in place of the result's fix."""
    if fix is None or result.forecast is None:
        return result
    # `public_fix` is the old fix without its zone, for callers who may not list Nodes. A change of strategy names no
    # zone, so all callers get the same fix.
    return replace(result, forecast=replace(result.forecast, fix=fix, public_fix=""))


# --- how many rehearsals are played, and what varies ------------------------------------------------------------------


def chance_for(number: int) -> Chance:
    """Return the choices for a rehearsal. Early ones vary few things, so that a different end shows its cause.

    - 0: nothing varies, and every doubt ends well.
    - 1: every doubt ends badly.
    - From 2: ties vary. In 3 and 7, and from 10, the timing varies too.
    - From 16: also, about half of the doubts end badly.

    A tie is one between equally good Nodes or Pods. A doubt is a fact that Berth cannot know, such as whether a Job
    ends.
    """
    # `distrust` is the probability that a doubt ends badly.
    if number == PLAIN_REHEARSAL:
        return Chance(distrust=0.0)
    if number == _PESSIMISTIC_REHEARSAL:
        return Chance(distrust=1.0)
    is_every_fourth = number % 4 == 3  # 3, 7, ...
    is_in_second_half = number >= _USUAL_REHEARSALS // 2  # from 10
    is_near_end = number >= _USUAL_REHEARSALS - FEWEST_REHEARSALS  # from 16
    varies_timing = is_every_fourth or is_in_second_half
    return Chance(seed=number, ties=True, timing=varies_timing, distrust=0.5 if is_near_end else 0.0)


def wanted_rehearsals(endings: Sequence[Ending]) -> int:
    """Return how many rehearsals to play in all, given the endings so far.

    A rollout may complete in one order of events and get stuck in another, but trying every order would take
    exponential time.
    """
    first = endings[0]
    most_cycles = max(ending.cycles for ending in endings)
    met_a_doubt = bool(first.chance.assumed)
    left_something_to_chance = most_cycles > 0 or met_a_doubt or first.was_tight
    if first.is_broken_off or not left_something_to_chance:
        return 1

    wanted = _MOST_REHEARSALS if _may_fail_rarely(endings) else _USUAL_REHEARSALS
    affordable = _MAX_CYCLES // max(most_cycles, 1)
    return max(min(wanted, affordable), FEWEST_REHEARSALS)


def _may_fail_rarely(endings: Sequence[Ending]) -> bool:
    """Whether a change has always completed, but not without a wait. A rare order of events may get it stuck."""
    return _was_any_tight(endings) and not any(ending.failed_keys for ending in endings)


def _was_any_tight(endings: Sequence[Ending]) -> bool:
    return any(ending.was_tight for ending in endings)


def caveat_if_too_few(endings: Sequence[Ending]) -> str | None:
    """Return the caveat for a success that rests on too few rehearsals, or None if there were enough."""
    wanted = wanted_rehearsals(endings)
    # If no Pod had to wait or to preempt, a few rehearsals are enough.
    enough = _USUAL_REHEARSALS if _was_any_tight(endings) else min(FEWEST_REHEARSALS, wanted)
    if len(endings) >= enough:
        return None
    return _OUT_OF_TIME if len(endings) < wanted else _TOO_LARGE


def first_failures(endings: Sequence[Ending]) -> dict[str, Ending]:
    """Return, by the key of each result that has ever failed, the first rehearsal in which it did."""
    failures: dict[str, Ending] = {}
    for ending in endings:
        for key in ending.failed_keys:
            failures.setdefault(key, ending)
    return failures


def describe_difference(good: Chance, bad: Chance) -> str:
    """Word what may differ between two rehearsals, to follow "it depends on"."""
    questions = {**good.assumed, **bad.assumed}
    causes = [question for question in questions if _ended_well(question, good) != _ended_well(question, bad)]
    if good.varies_timing or bad.varies_timing:
        causes.append("ties between Nodes, and the order in which Pods come and go")
    elif good.varies_ties or bad.varies_ties:
        causes.append("ties between equally good Nodes or Pods")
    return ", or ".join(causes)


def _ended_well(question: str, chance: Chance) -> bool:
    """Whether a doubt had the good end in a rehearsal, or never came up there."""
    return chance.assumed.get(question, True)


# --- what to try for a stuck rollout, the mildest first ---------------------------------------------------------------


class LooserStrategy(NamedTuple):
    """A strategy to try for a stuck rollout, and the advice to give if the rollout then completes.

    A rolling update that starts a new Pod before it stops an old one needs spare capacity. On a full cluster it gets
    stuck, but it may complete if it stops old Pods first.
    """

    policy: UpdatePolicy
    advice: str


def allow_one_more_unavailable(stuck: StepResult) -> LooserStrategy | None:
    """Let a rollout that surges stop one more old Pod first. Return None if that does not apply."""
    policy = stuck.step.update
    rollout = stuck.rollout
    if policy is None or rollout is None:
        return None  # not the update of a running workload
    if not rollout.replaces_pods or not rollout.max_surge:
        return None

    max_unavailable = rollout.max_unavailable + 1
    looser_policy = replace(policy, max_unavailable=IntOrPercent(max_unavailable))
    advice = f"set maxUnavailable to {max_unavailable}"

    is_daemon_set = stuck.step.per_candidate
    if is_daemon_set:  # it may not have both limits above 0
        return LooserStrategy(replace(looser_policy, max_surge=IntOrPercent(0)), f"{advice} and maxSurge to 0")
    if max_unavailable >= stuck.items:
        return None  # to stop all Pods is left to `stop_all_at_once`, whose advice warns of the outage
    return LooserStrategy(looser_policy, advice)


def stop_all_at_once(stuck: StepResult) -> LooserStrategy | None:
    """Let a Deployment stop all old Pods first. Return None if that does not apply."""
    policy = stuck.step.update
    manifest = stuck.step.what
    is_deployment = isinstance(manifest, HypotheticalItem) and manifest.source.startswith("Deployment/")
    replaces_pods = stuck.rollout is not None and stuck.rollout.replaces_pods
    if policy is None or not is_deployment or not replaces_pods:
        return None
    if policy.strategy is Strategy.RECREATE:
        return None  # it stops all old Pods first already

    looser_policy = replace(policy, max_surge=IntOrPercent(0), max_unavailable=IntOrPercent(100, is_percent=True))
    return LooserStrategy(looser_policy, advice=ALL_AT_ONCE)
