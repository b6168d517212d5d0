"""Rehearses a drain and an upgrade several times, with other ties and timings, and tells whether the ends agree."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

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

_FEWEST = 4
_USUAL = 20
_MOST = 100
"""The numbers of rehearsals. The most are for a change that has always completed, but not without a wait."""
_MAX_CYCLES: Final = 4000
"""Bounds the rehearsals of a large change by their work, so that the answer does not depend on the machine."""
_OUT_OF_TIME: Final = "other ties and timings; the time ran out before enough were tried (see --timeout)"
_TOO_LARGE: Final = "other ties and timings; the change is too large to try enough of them"


@dataclass(frozen=True)
class Ending:
    """The results of one rehearsal, by the field of their step or, for evicted items, by their title."""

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
    """Serves one simulation, and leaves the fork as the reported rehearsal does. Raises PlacementError."""

    def __init__(
        self,
        survey: Survey,
        editor: Editor,
        steps: Sequence[Step],
        place_others: Callable[[], Awaitable[list[StepResult]]],
    ) -> None:
        """`steps` are those of an update that have a rollout, and `place_others` places the rest of them."""
        self._survey = survey
        self._evicted = [item for item in editor.evicted if item.uid in survey.fork.items]
        self._drained = frozenset(editor.drained)
        self._steps = steps
        self._place_others = place_others
        self._reset = survey.checkpoint()
        self._last: Ending | None = None
        self._longest = 0.0

    async def forecast(self) -> list[StepResult]:
        """Return the results of the evicted items, which have no field, and of all steps."""
        await self._survey.take()
        endings = await self._rehearse_several_times()
        shown = next((ending for ending in endings if not ending.failed), endings[0])
        failures = {key: ending for ending in reversed(endings) for key in ending.failed}
        fixes = await self._better_strategies(failures)
        if shown is not self._last or shown.number:
            shown = await self._rehearse(shown.number, self._steps, in_full=True)
        enough = _USUAL if any(ending.was_tight for ending in endings) else min(_FEWEST, _wanted(endings))
        why_few = _OUT_OF_TIME if len(endings) < _wanted(endings) else _TOO_LARGE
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
        while len(endings) < _wanted(endings) and self._has_time():
            ending = await self._rehearse(len(endings), self._steps)
            if ending.is_broken_off:
                break
            endings.append(ending)
        return endings

    def _has_time(self) -> bool:
        """Keep enough for one more rehearsal, and to repeat the one that is reported."""
        limits = self._survey.limits
        return limits.clock.monotonic() + 4 * self._longest < limits.until

    async def _better_strategies(self, failures: Mapping[str, Ending]) -> dict[str, str]:
        """Return the mildest change of its strategy with which each stuck rollout completes, where there is one."""
        fixes: dict[str, str] = {}
        for loosen in (_more_unavailable, _all_at_once):
            offers = {key: loosen(ending.results[key]) for key, ending in failures.items() if key not in fixes}
            tried = {key: offer for key, offer in offers.items() if offer is not None}
            steps = [
                replace(step, update=tried[step.field][0]) if step.field in tried else step for step in self._steps
            ]
            for number in sorted({*range(_FEWEST), *(ending.number for ending in failures.values())}):
                failed = (await self._rehearse(number, steps)).failed if tried and self._has_time() else list(tried)
                tried = {key: offer for key, offer in tried.items() if key not in failed}
            fixes |= {key: advice for key, (_, advice) in tried.items()}
        return fixes

    async def _rehearse(self, number: int, steps: Sequence[Step], *, in_full: bool = False) -> Ending:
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
        results = [*moved, *await upgrade.results(failure), *(others or await self._place_others())]
        by_key = {result.step.field or result.name.title: result for result in results}
        cycles = rehearsal.cycles + (sum(result.items for result in others) if rehearsal.cycles else 0)
        self._last = Ending(number, by_key, rehearsal.chance, cycles, rehearsal.was_tight, failure is not None)
        self._longest = max(self._longest, survey.limits.clock.monotonic() - started)
        return self._last


async def _failure_of(play: Awaitable[None]) -> Verdict | None:
    try:
        await play
    except CustomPluginError as error:
        return Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, str(error))
    except LimitReachedError as error:
        return limit_reached(str(error))
    return None


def _chance(number: int) -> Chance:
    """The first rehearsals vary one thing each, so that a different end shows what it depends on."""
    if number <= 1:
        return Chance(distrust=number)
    varies_timing = number >= _USUAL // 2 or number % 4 == 3
    return Chance(number, ties=True, timing=varies_timing, distrust=0.5 if number >= _USUAL - _FEWEST else 0.0)


def _wanted(endings: Sequence[Ending]) -> int:
    first = endings[0]
    cycles = max(ending.cycles for ending in endings)
    if first.is_broken_off or not (cycles or first.chance.assumed or first.was_tight):
        return 1
    is_risky = any(ending.was_tight for ending in endings) and not any(ending.failed for ending in endings)
    return max(min(_MOST if is_risky else _USUAL, _MAX_CYCLES // max(cycles, 1)), _FEWEST)


def _is_untouched(result: StepResult) -> bool:
    """Whether an update neither replaces nor adds a Pod of the workload."""
    return result.rollout is not None and not result.rollout.replaces_pods and result.items <= result.existing


def _difference(one: Chance, other: Chance) -> str:
    questions = {**one.assumed, **other.assumed}
    causes = [
        question for question in questions if one.assumed.get(question, True) != other.assumed.get(question, True)
    ]
    if one.varies_timing or other.varies_timing:
        causes.append("ties between Nodes, and the order in which Pods come and go")
    elif one.varies_ties or other.varies_ties:
        causes.append("ties between equally good Nodes or Pods")
    return ", or ".join(causes)


def _uncertain(good: StepResult, bad: StepResult, cause: str) -> StepResult:
    """The cause is a caveat too, for callers that do not know forecasts."""
    stuck = bad.forecast or StepForecast(Completion.STUCK, bad.verdict)
    forecast = replace(stuck, outcome=Completion.DEPENDS, depends_on=cause)
    return replace(good, forecast=forecast, rollout=bad.rollout, caveats=[*good.caveats, cause])


def _more_unavailable(stuck: StepResult) -> tuple[UpdatePolicy, str] | None:
    policy = stuck.step.update
    rollout = stuck.rollout
    if policy is None or rollout is None or not rollout.replaces_pods or not rollout.max_surge:
        return None
    count = rollout.max_unavailable + 1
    policy = replace(policy, max_unavailable=IntOrPercent(count))
    advice = f"set maxUnavailable to {count}"
    if stuck.step.per_candidate:
        return replace(policy, max_surge=IntOrPercent(0)), f"{advice} and maxSurge to 0"
    return (policy, advice) if count < stuck.items else None  # otherwise the advice must name the outage


def _all_at_once(stuck: StepResult) -> tuple[UpdatePolicy, str] | None:
    policy = stuck.step.update
    what = stuck.step.what
    is_deployment = isinstance(what, HypotheticalItem) and what.source.startswith("Deployment/")
    if policy is None or not is_deployment or stuck.rollout is None or not stuck.rollout.replaces_pods:
        return None
    if policy.strategy is Strategy.RECREATE:
        return None
    return replace(policy, max_surge=IntOrPercent(0), max_unavailable=IntOrPercent(100, is_percent=True)), ALL_AT_ONCE
