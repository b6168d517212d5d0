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
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from berth_server.api.simulation import Completion, Step, StepForecast, StepResult
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.framework.contracts import CustomPluginError
from berth_server.inspection.simulate.changes import Editor
from berth_server.inspection.simulate.forecast.drain import DrainRehearsal
from berth_server.inspection.simulate.forecast.endings import (
    FEWEST_REHEARSALS,
    PLAIN_REHEARSAL,
    Ending,
    caveat_if_too_few,
    chance_for,
    describe_difference,
    first_failures,
    wanted_rehearsals,
)
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.strategies import (
    LooserStrategy,
    allow_one_more_unavailable,
    stop_all_at_once,
)
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.upgrade import UpgradeRehearsal
from berth_server.inspection.simulate.limits import LimitReachedError, limit_reached
from berth_server.inspection.simulate.preemptor import result_key
from berth_server.objects.conditions import SCHEDULER_ERROR

_TIME_MARGIN: Final = 2
"""Time is set aside for rehearsals that take this many times as long as the slowest so far."""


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
        fixes = await self._find_better_strategies(failures)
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

    async def _proven_advice(self, strategies: Mapping[str, LooserStrategy], numbers: Sequence[int]) -> dict[str, str]:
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


def _with_strategy(step: Step, strategy: LooserStrategy | None) -> Step:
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
