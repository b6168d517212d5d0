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
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import Completion, Step, StepForecast, StepResult
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.framework.contracts import CustomPluginError
from berth_server.inspection.simulate.changes import Editor
from berth_server.inspection.simulate.forecast.drain import DrainRehearsal
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.upgrade import UpgradeRehearsal
from berth_server.inspection.simulate.limits import LimitReachedError, limit_reached
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.controllers.refusals import ALL_AT_ONCE
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.updates import IntOrPercent, Strategy, UpdatePolicy

# The numbers of rehearsals. `_wanted_rehearsals` chooses among them.
_FEWEST = 4
_USUAL = 20
_MOST = 100
_PLAIN: Final = 0
"""The number of the first rehearsal, in which nothing varies."""
_PESSIMISTIC: Final = 1
"""The number of the rehearsal in which every fact that Berth cannot know turns out badly."""
_TIME_MARGIN: Final = 2
"""Time is set aside for rehearsals that take this many times as long as the slowest so far."""
_MAX_CYCLES: Final = 4000
"""Bounds the rehearsals of a large change by their work, so that the answer does not depend on the machine."""
# Caveats. Each names what Berth did not evaluate.
_OUT_OF_TIME: Final = "other ties and timings; the time ran out before enough were tried (see --timeout)"
_TOO_LARGE: Final = "other ties and timings; the change is too large to try enough of them"


class _LooserStrategy(NamedTuple):
    """A strategy to try for a stuck rollout, and the advice to give if the rollout then completes."""

    policy: UpdatePolicy
    advice: str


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
    def failed(self) -> list[str]:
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
        self._evicted = [item for item in editor.evicted if item.uid in survey.fork.items]
        self._drained = frozenset(editor.drained)
        self._steps = steps
        self._place_others = place_others
        self._reset = survey.checkpoint()
        self._last: Ending | None = None
        """The ending that the fork shows now."""
        self._longest = 0.0
        """The seconds that the slowest rehearsal took."""

    async def forecast(self) -> list[StepResult]:
        """Return a result for each owner of evicted items, and for each step.

        In a step's result, `step.field` is the step's path in the request. For evicted items that path is empty.
        """
        await self._survey.take()  # collects the workloads and the unhealthy Nodes
        endings = await self._rehearse_several_times()
        shown = next((ending for ending in endings if not ending.failed), endings[0])
        # For each workload that has failed, the first rehearsal in which it did.
        failures = {key: ending for ending in reversed(endings) for key in ending.failed}
        fixes = await self._better_strategies(failures)
        # The report also says whether the final Pods of a stuck rollout would fit, for which the rollout is forced to
        # its end. Only the first rehearsal has done that, and later ones have changed the fork since.
        fork_shows_report = shown is self._last and shown.number == _PLAIN
        if not fork_shows_report:
            shown = await self._rehearse(shown.number, self._steps, forces_stuck_rollouts=True)
        # Only a success is in doubt after too few rehearsals.
        too_few = "" if shown.failed else _caveat_if_too_few(endings)
        results = []
        for key, found in shown.results.items():
            result = found
            if result.passes and key in failures:
                failure = failures[key]
                result = _uncertain(result, failure.results[key], _difference(shown.chance, failure.chance))
            elif too_few and not _is_untouched(result):
                result = replace(result, caveats=[*result.caveats, too_few])
            if key in fixes and result.forecast is not None:
                # `public_fix` is the old fix without its zone, for callers who may not list Nodes. A change of strategy
                # names no zone, so all callers get the same fix.
                result = replace(result, forecast=replace(result.forecast, fix=fixes[key], public_fix=""))
            results.append(result)
        return results

    async def _rehearse_several_times(self) -> list[Ending]:
        """Play the steps in different orders of events, until there are enough endings or the time is up."""
        endings = [await self._rehearse(_PLAIN, self._steps, forces_stuck_rollouts=True)]
        while len(endings) < _wanted_rehearsals(endings) and self._has_time():
            ending = await self._rehearse(len(endings), self._steps)
            if ending.is_broken_off:
                break
            endings.append(ending)
        return endings

    def _has_time(self) -> bool:
        """Whether enough time is left for one more rehearsal, and then to repeat the reported one, with a margin."""
        limits = self._survey.limits
        seconds_for_two = 2 * _TIME_MARGIN * self._longest
        return limits.clock.monotonic() + seconds_for_two < limits.until

    async def _better_strategies(self, failures: Mapping[str, Ending]) -> dict[str, str]:
        """Return, by step, the advice for the mildest change of strategy with which a stuck rollout completes."""
        fixes: dict[str, str] = {}
        # A strategy must pass the first rehearsals, and also those in which something got stuck.
        numbers = sorted({*range(_FEWEST), *(ending.number for ending in failures.values())})
        for loosen in (_more_unavailable, _all_at_once):
            offers = {key: loosen(ending.results[key]) for key, ending in failures.items() if key not in fixes}
            strategies = {key: offer for key, offer in offers.items() if offer is not None}
            fixes |= await self._proven_advice(strategies, numbers)
        return fixes

    async def _proven_advice(self, strategies: Mapping[str, _LooserStrategy], numbers: Sequence[int]) -> dict[str, str]:
        """Apply all strategies together. Return the advice of those that pass each of the numbered rehearsals."""
        steps = [
            replace(step, update=strategies[step.field].policy) if step.field in strategies else step
            for step in self._steps
        ]
        passing = list(strategies)
        for number in numbers:
            if not passing or not self._has_time():
                return {}
            failed = (await self._rehearse(number, steps)).failed
            passing = [key for key in passing if key not in failed]
        return {key: strategies[key].advice for key in passing}

    async def _rehearse(self, number: int, steps: Sequence[Step], *, forces_stuck_rollouts: bool = False) -> Ending:
        """Roll the fork back, and play the drain and then the upgrade.

        With `forces_stuck_rollouts`, the old Pods of a stuck rollout are removed at the end, to find out whether its
        final Pods would fit.
        """
        survey = self._survey
        others = list[StepResult]()
        started = survey.limits.clock.monotonic()
        await self._reset()
        rehearsal = Rehearsal(survey, _chance(number))
        # Workloads with Pending or terminating Pods take part too, because they take or free capacity meanwhile.
        for key in survey.changing_workloads:
            await rehearsal.join(key)
        drain = DrainRehearsal(rehearsal, self._drained)
        upgrade = UpgradeRehearsal(rehearsal)
        await drain.prepare(self._evicted)
        failure = await _failure_of(drain.play())
        moved = await drain.results(failure)

        async def place_others() -> None:
            others.extend(await self._place_others())

        await upgrade.prepare(steps)
        failure = failure or await _failure_of(upgrade.play(place_others, forces_stuck_rollouts=forces_stuck_rollouts))
        # If the play was broken off before it placed the other steps, they still need their results.
        results = [*moved, *await upgrade.results(failure), *(others or await self._place_others())]
        by_key = {result.step.field or result.name.title: result for result in results}
        cycles = rehearsal.cycles
        # Each item of the other steps counts as a cycle. But 0 stays 0, which says that no controller needed a place.
        if cycles:
            cycles += sum(result.items for result in others)
        self._last = Ending(
            number, by_key, rehearsal.chance, cycles, was_tight=rehearsal.was_tight, is_broken_off=failure is not None
        )
        self._longest = max(self._longest, survey.limits.clock.monotonic() - started)
        return self._last


async def _failure_of(play: Awaitable[None]) -> Verdict | None:
    """Run a play. Return why it was broken off, or None if it got to its end."""
    try:
        await play
    except CustomPluginError as error:
        return Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, str(error))
    except LimitReachedError as error:
        return limit_reached(str(error))
    return None


def _chance(number: int) -> Chance:
    """Return the choices for a rehearsal. Early ones vary few things, so that a different end shows its cause.

    - 0: nothing varies, and every doubt (a fact that Berth cannot know) ends well.
    - 1: every doubt ends badly.
    - From 2: ties vary. In 3 and 7, and from 10, the timing varies too.
    - From 16: also, about half of the doubts end badly.
    """
    # `distrust` is the probability that a doubt ends badly.
    if number == _PLAIN:
        return Chance(distrust=0.0)
    if number == _PESSIMISTIC:
        return Chance(distrust=1.0)
    is_every_fourth = number % 4 == 3  # 3, 7, ...
    is_in_second_half = number >= _USUAL // 2  # from 10
    is_near_end = number >= _USUAL - _FEWEST  # from 16
    varies_timing = is_every_fourth or is_in_second_half
    return Chance(seed=number, ties=True, timing=varies_timing, distrust=0.5 if is_near_end else 0.0)


def _wanted_rehearsals(endings: Sequence[Ending]) -> int:
    """Return how many rehearsals to play in all, given the endings so far.

    One is enough if it was broken off, or if it left nothing to chance. The most are for a change that has always
    completed, but not without a wait, because a rare order of events may get it stuck.
    """
    first = endings[0]
    cycles = max(ending.cycles for ending in endings)
    met_a_doubt = bool(first.chance.assumed)
    left_something_to_chance = cycles > 0 or met_a_doubt or first.was_tight
    if first.is_broken_off or not left_something_to_chance:
        return 1
    is_risky = any(ending.was_tight for ending in endings) and not any(ending.failed for ending in endings)
    wanted = _MOST if is_risky else _USUAL
    affordable = _MAX_CYCLES // max(cycles, 1)
    return max(min(wanted, affordable), _FEWEST)


def _caveat_if_too_few(endings: Sequence[Ending]) -> str:
    """Return the caveat for a success that rests on too few rehearsals, or "" if there were enough."""
    wanted = _wanted_rehearsals(endings)
    # If no Pod had to wait or to preempt, a few rehearsals are enough.
    enough = _USUAL if any(ending.was_tight for ending in endings) else min(_FEWEST, wanted)
    if len(endings) >= enough:
        return ""
    return _OUT_OF_TIME if len(endings) < wanted else _TOO_LARGE


def _is_untouched(result: StepResult) -> bool:
    """Whether an update neither replaces nor adds a Pod of the workload."""
    adds_pods = result.items > result.existing  # it wants more Pods than it has
    return result.rollout is not None and not result.rollout.replaces_pods and not adds_pods


def _difference(good: Chance, bad: Chance) -> str:
    """Word what may differ between two rehearsals, to follow "it depends on"."""
    # `assumed` has the answer to each doubt, by its question. True is the good end, and so is a doubt that never came
    # up.
    questions = {**good.assumed, **bad.assumed}
    causes = [question for question in questions if good.assumed.get(question, True) != bad.assumed.get(question, True)]
    if good.varies_timing or bad.varies_timing:
        causes.append("ties between Nodes, and the order in which Pods come and go")
    elif good.varies_ties or bad.varies_ties:
        causes.append("ties between equally good Nodes or Pods")
    return ", or ".join(causes)


def _uncertain(good: StepResult, bad: StepResult, cause: str) -> StepResult:
    """Return the `good` result as "it depends on `cause`", with the blocker and the fix of the `bad` one.

    The cause is a caveat too, for callers that do not know forecasts.
    """
    # A step that was only placed, such as a gang, has no forecast.
    stuck = bad.forecast or StepForecast(Completion.STUCK, bad.verdict)
    forecast = replace(stuck, outcome=Completion.DEPENDS, depends_on=cause)
    return replace(good, forecast=forecast, rollout=bad.rollout, caveats=[*good.caveats, cause])


def _more_unavailable(stuck: StepResult) -> _LooserStrategy | None:
    """Let a rollout that surges stop one more old Pod first. Return None if that does not apply."""
    policy = stuck.step.update
    rollout = stuck.rollout
    if policy is None or rollout is None:
        return None  # not the update of a running workload
    if not rollout.replaces_pods or not rollout.max_surge:
        return None
    count = rollout.max_unavailable + 1
    policy = replace(policy, max_unavailable=IntOrPercent(count))
    advice = f"set maxUnavailable to {count}"
    is_daemon_set = stuck.step.per_candidate
    if is_daemon_set:  # it may not have both limits above 0
        return _LooserStrategy(replace(policy, max_surge=IntOrPercent(0)), f"{advice} and maxSurge to 0")
    # To stop all Pods is an outage. That is left to `_all_at_once`, whose advice warns of the outage.
    stops_all_pods = count >= stuck.items
    return None if stops_all_pods else _LooserStrategy(policy, advice)


def _all_at_once(stuck: StepResult) -> _LooserStrategy | None:
    """Let a Deployment stop all old Pods first. Return None if that does not apply."""
    policy = stuck.step.update
    manifest = stuck.step.what
    is_deployment = isinstance(manifest, HypotheticalItem) and manifest.source.startswith("Deployment/")
    replaces_pods = stuck.rollout is not None and stuck.rollout.replaces_pods
    if policy is None or not is_deployment or not replaces_pods:
        return None
    if policy.strategy is Strategy.RECREATE:
        return None  # it stops all old Pods first already
    policy = replace(policy, max_surge=IntOrPercent(0), max_unavailable=IntOrPercent(100, is_percent=True))
    return _LooserStrategy(policy, advice=ALL_AT_ONCE)
