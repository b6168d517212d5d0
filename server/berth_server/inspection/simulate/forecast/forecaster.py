"""Rehearses a drain and an upgrade several times, with other ties and timings, and reports whether the ends agree.

`simulate/runner.py` calls `Forecaster.forecast`, which takes these steps:

1. Rehearse up to 100 times, each time with other choices of `Chance`. The fork is rolled back in between.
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
_MAX_CYCLES: Final = 4000
"""Bounds the rehearsals of a large change by their work, so that the answer does not depend on the machine."""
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
        """`steps` are the updated workloads whose controller Berth has a model of. `place_others` places the rest."""
        self._survey = survey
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
        """Return a result for each owner of evicted items, and for each step. Only the latter have a `step.field`."""
        await self._survey.take()
        endings = await self._rehearse_several_times()
        shown = next((ending for ending in endings if not ending.failed), endings[0])
        # For each workload that has failed, the first rehearsal in which it did.
        failures = {key: ending for ending in reversed(endings) for key in ending.failed}
        fixes = await self._better_strategies(failures)
        # The fork must end as the reported rehearsal leaves it when played in full. Only number 0 was played in full.
        if shown is not self._last or shown.number:
            shown = await self._rehearse(shown.number, self._steps, in_full=True)
        # A success that rests on too few rehearsals gets a caveat.
        enough = _USUAL if any(ending.was_tight for ending in endings) else min(_FEWEST, _wanted_rehearsals(endings))
        why_few = _OUT_OF_TIME if len(endings) < _wanted_rehearsals(endings) else _TOO_LARGE
        results = []
        for key, found in shown.results.items():
            result = found
            if result.passes and key in failures:
                result = _uncertain(result, failures[key].results[key], _difference(shown.chance, failures[key].chance))
            elif not shown.failed and len(endings) < enough and not _is_untouched(result):
                result = replace(result, caveats=[*result.caveats, why_few])
            if key in fixes and result.forecast is not None:
                result = replace(result, forecast=replace(result.forecast, fix=fixes[key], public_fix=""))
            results.append(result)
        return results

    async def _rehearse_several_times(self) -> list[Ending]:
        """Play the steps in different orders of events, until there are enough endings or the time is up."""
        endings = [await self._rehearse(0, self._steps, in_full=True)]
        while len(endings) < _wanted_rehearsals(endings) and self._has_time():
            ending = await self._rehearse(len(endings), self._steps)
            if ending.is_broken_off:
                break
            endings.append(ending)
        return endings

    def _has_time(self) -> bool:
        """Whether enough time is left for one more rehearsal, and then to repeat the reported one, with a margin."""
        limits = self._survey.limits
        return limits.clock.monotonic() + 4 * self._longest < limits.until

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

    async def _rehearse(self, number: int, steps: Sequence[Step], *, in_full: bool = False) -> Ending:
        """Roll the fork back, and play the drain and then the upgrade. See `UpgradeRehearsal.play` for `in_full`."""
        survey = self._survey
        others = list[StepResult]()
        started = survey.limits.clock.monotonic()
        await self._reset()
        rehearsal = Rehearsal(survey, _chance(number))
        for key in survey.restless:
            await rehearsal.join(key)
        drain = DrainRehearsal(rehearsal, self._drained)
        upgrade = UpgradeRehearsal(rehearsal)
        await drain.prepare(self._evicted)
        failure = await _failure_of(drain.play())
        moved = await drain.results(failure)

        async def place_others() -> None:
            others.extend(await self._place_others())

        await upgrade.prepare(steps)
        failure = failure or await _failure_of(upgrade.play(place_others, in_full=in_full))
        # If the play was broken off before it placed the other steps, they still need their results.
        results = [*moved, *await upgrade.results(failure), *(others or await self._place_others())]
        by_key = {result.step.field or result.name.title: result for result in results}
        cycles = rehearsal.cycles + (sum(result.items for result in others) if rehearsal.cycles else 0)
        self._last = Ending(number, by_key, rehearsal.chance, cycles, rehearsal.was_tight, failure is not None)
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
    if number <= 1:
        return Chance(distrust=number)
    varies_timing = number >= _USUAL // 2 or number % 4 == 3
    return Chance(number, ties=True, timing=varies_timing, distrust=0.5 if number >= _USUAL - _FEWEST else 0.0)


def _wanted_rehearsals(endings: Sequence[Ending]) -> int:
    """Return how many rehearsals to play in all, given the endings so far.

    One is enough if it was broken off, or if it left nothing to chance. The most are for a change that has always
    completed, but not without a wait, because a rare order of events may get it stuck.
    """
    first = endings[0]
    cycles = max(ending.cycles for ending in endings)
    if first.is_broken_off or not (cycles or first.chance.assumed or first.was_tight):
        return 1
    is_risky = any(ending.was_tight for ending in endings) and not any(ending.failed for ending in endings)
    return max(min(_MOST if is_risky else _USUAL, _MAX_CYCLES // max(cycles, 1)), _FEWEST)


def _is_untouched(result: StepResult) -> bool:
    """Whether an update neither replaces nor adds a Pod of the workload."""
    return result.rollout is not None and not result.rollout.replaces_pods and result.items <= result.existing


def _difference(good: Chance, bad: Chance) -> str:
    """Word what may differ between two rehearsals, to follow "it depends on"."""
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
    stuck = bad.forecast or StepForecast(Completion.STUCK, bad.verdict)
    forecast = replace(stuck, outcome=Completion.DEPENDS, depends_on=cause)
    return replace(good, forecast=forecast, rollout=bad.rollout, caveats=[*good.caveats, cause])


def _more_unavailable(stuck: StepResult) -> _LooserStrategy | None:
    """Let a rollout that surges stop one more old Pod first. Return None if that does not apply."""
    policy = stuck.step.update
    rollout = stuck.rollout
    if policy is None or rollout is None or not rollout.replaces_pods or not rollout.max_surge:
        return None
    count = rollout.max_unavailable + 1
    policy = replace(policy, max_unavailable=IntOrPercent(count))
    advice = f"set maxUnavailable to {count}"
    if stuck.step.per_candidate:  # a DaemonSet may not have both limits above 0
        return _LooserStrategy(replace(policy, max_surge=IntOrPercent(0)), f"{advice} and maxSurge to 0")
    # To stop all Pods is an outage, which the advice must name. `_all_at_once` does.
    return _LooserStrategy(policy, advice) if count < stuck.items else None


def _all_at_once(stuck: StepResult) -> _LooserStrategy | None:
    """Let a Deployment stop all old Pods first. Return None if that does not apply."""
    policy = stuck.step.update
    what = stuck.step.what
    is_deployment = isinstance(what, HypotheticalItem) and what.source.startswith("Deployment/")
    if policy is None or not is_deployment or stuck.rollout is None or not stuck.rollout.replaces_pods:
        return None
    if policy.strategy is Strategy.RECREATE:
        return None
    policy = replace(policy, max_surge=IntOrPercent(0), max_unavailable=IntOrPercent(100, is_percent=True))
    return _LooserStrategy(policy, ALL_AT_ONCE)
