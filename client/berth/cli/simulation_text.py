"""Formats the result of simulating one Run, Pod or group as text. It must not call a server or print.

A result counts *copies* of its subject, such as the replicas of a Deployment. With --update or --drain it also has a
*forecast*. `fits` is about the end state, and the forecast says whether the rollout or the drain gets there.
`simulation_report` joins the lines of all results.
"""

from collections.abc import Iterator
from typing import Final

from berth.cli import advice_text, group_text, preemption_text
from berth.cli.item_text import caveat, reasons_of
from berth.cli.lines import Line, bullets, indented
from berth.v1 import simulation_pb2 as pb

MOST_CANDIDATES: Final = 8
LIMIT_REACHED: Final = "LimitReached"


def lines(result: pb.SimulationResult, *, wide: bool, remedies: bool = False, change: str = "rollout") -> Iterator[str]:
    """Yield the verdict, where the copies go, and why the next copy does not fit. `wide` disables truncation."""
    verdict = f"{result.title}: {_verdict(result)}"
    if result.HasField("cause"):
        yield from advice_text.cause(f"{verdict}; the next does not" if result.placed else verdict, result.cause)
    else:
        yield verdict
    yield from indented(_details(result, wide=wide))
    yield from indented(_forecast(result, change))
    if preemption_text.is_relevant(result.preemption):
        yield from indented(preemption_text.summary(result.preemption, wide=wide))
    # What the forecast depends on is also among the caveats, but was shown above.
    yield from indented(caveat(text) for text in result.caveats if text != result.forecast.depends_on)
    if remedies and result.would_fit_if and not result.HasField("cause"):  # Pods' remedies follow the last step
        yield from indented([Line("It would fit with:", "remedy"), *bullets(result.would_fit_if)])


def is_stuck(result: pb.SimulationResult) -> bool:
    """Whether the result of an update or a drain would fit, but cannot be reached."""
    return result.fits and _outcome(result) == pb.FORECAST_OUTCOME_STUCK


def may_get_stuck(result: pb.SimulationResult) -> bool:
    """Whether an update or a drain can end either way."""
    return _outcome(result) == pb.FORECAST_OUTCOME_DEPENDS


def _outcome(result: pb.SimulationResult) -> int:
    if result.HasField("forecast") or not result.HasField("rollout"):
        return result.forecast.outcome
    return pb.FORECAST_OUTCOME_COMPLETES if result.rollout.completes else pb.FORECAST_OUTCOME_STUCK  # an older server


def _forecast(result: pb.SimulationResult, change: str) -> Iterator[str]:
    """Yield whether the `change` ("rollout" or "drain") completes, what blocks it, and the fix."""
    rollout = result.rollout
    forecast = result.forecast
    limits = ""
    if rollout.max_surge or rollout.max_unavailable:
        limits = f" (maxSurge {rollout.max_surge}, maxUnavailable {rollout.max_unavailable})"
    progress = f" with {rollout.updated} of {result.requested} updated{limits}" if rollout.replaces_pods else ""
    if result.HasField("rollout") and not rollout.replaces_pods:
        yield "The update replaces no running Pod"
    if may_get_stuck(result):
        yield f"It depends on {forecast.depends_on}"
        yield f"The {change} may get stuck{progress}"
    elif _outcome(result) == pb.FORECAST_OUTCOME_STUCK:
        yield f"The {change} gets stuck{progress}"
    elif rollout.replaces_pods:
        yield f"The rollout completes{limits}, if the new Pods start and pass their probes"
    blocker = forecast.verdict.message or rollout.verdict.message
    # The result's own message is shown above, and an invalid field has a warning of its own.
    if blocker and blocker != result.message and not result.verdict.invalid_fields:
        yield from indented([blocker])
    if forecast.fix:
        yield from indented([Line(f"Fix: {forecast.fix}", "remedy")])


def _verdict(result: pb.SimulationResult) -> str:
    """Format how many copies fit: `fits`, `2 of 3 fit`, or for `--count max`, which requests none, `5 more fit`."""
    least = "at least " if result.reason == LIMIT_REACHED else ""
    if result.per_node:  # a DaemonSet
        return f"fits on {least}{result.placed} of {group_text.counted(result.requested, 'Node')}"
    if result.requested == 1 and not least:
        if not result.fits:
            return "does not fit"
        return group_text.verdict(result.group) if result.group.HasField("root") else "fits"
    fit = "fits" if result.placed == 1 else "fit"
    if result.requested:
        return f"{least}{result.placed} of {result.requested} {fit}"
    # `--count max` always ends with a reason why the next copy does not fit.
    return f"{least}{result.placed} more {fit}" if result.reason else "nothing to place"


def _placements(result: pb.SimulationResult, *, wide: bool) -> str:
    shown = result.placements[: None if wide else MOST_CANDIDATES]
    names = ", ".join(
        f"{placement.candidate} ({placement.count})" if placement.count > 1 else placement.candidate
        for placement in shown
    )
    hidden = len(result.placements) - len(shown)
    return Line(f"on {names} and {hidden} more", hint="; see -o wide") if hidden else f"on {names}"


def _details(result: pb.SimulationResult, *, wide: bool) -> Iterator[str]:
    if result.placements:
        yield _placements(result, wide=wide)
    if result.group.HasField("root") and group_text.is_blocked(result.group):
        yield "The next copy does not fit." if result.placed else group_text.needs(result.group.root, "It")
        yield from group_text.outcome(result.group, most=None if wide else group_text.MOST_DOMAINS)
        yield from group_text.caveats(result.group)
        return
    if result.cause.facts or result.cause.others:
        # `lines` has shown the facts. `others` count the Nodes that are ruled out for other reasons.
        yield from result.cause.others
    elif result.diagnosis.reasons:
        yield f"No candidate fits{' the next copy' if result.placed else ''}: {result.diagnosis.considered} considered"
        yield from reasons_of(result.diagnosis)
    elif result.reason:
        yield f"{result.reason}: {result.message}"
    elif wide and result.requested == 1 and result.group.HasField("root"):
        yield from group_text.members_table(result.group).lines()
    yield from group_text.caveats(result.group)
    yield from map(caveat, result.diagnosis.caveats)
