"""Formats the result of simulating one Run, Pod or group as text. It must not call a server or print.

A result counts *copies* of its subject, such as the replicas of a Deployment. With --update or --drain it also has a
*forecast*. `fits` is about the end state, and the forecast says whether the rollout or the drain gets there.
`simulation_report` joins the lines of all results.
"""

from collections.abc import Iterator
from typing import Final

from berth.cli.output.lines import Line, indented
from berth.cli.wording import advice_text, group_text, item_text, preemption_text
from berth.cli.wording.item_text import caveat, rejection_lines
from berth.v1 import simulation_pb2 as pb

_MAX_LISTED_CANDIDATES: Final = 8
"""How many candidates the line of placements names without `-o wide`."""
LIMIT_REACHED: Final = "LimitReached"
"""The `reason` of a result at which the simulation stopped because of a limit, so that more copies may fit."""
WORK_LOST: Final = "WorkLost"
"""The `reason` of a Run or a workspace that ends with a drained Runtime Pod."""


def lines(result: pb.SimulationResult, *, wide: bool, remedies: bool = False, change: str = "rollout") -> Iterator[str]:
    """Yield the verdict, where the copies go, and why the next copy does not fit.

    `wide` disables truncation, and `remedies` adds the list "It would fit with". `change` is the word for what the
    forecast is about: "rollout" or "drain".
    """
    if result.reason == WORK_LOST:
        yield f"{result.title}: {result.message}"
        yield from indented([Line(f"Fix: {result.forecast.fix}", "remedy")])
        return
    yield from _headline(result)

    if result.placements:
        yield from indented([_format_placements(result, wide=wide)])
    if result.group.HasField("root") and group_text.is_blocked(result.group):
        yield from indented(_blocked_group_lines(result, wide=wide))
    else:
        yield from indented(_reason_lines(result, wide=wide))

    yield from indented(_forecast_lines(result, change))
    if preemption_text.is_relevant(result.preemption):
        yield from indented(preemption_text.summary(result.preemption, wide=wide))
    # What the forecast depends on is also among the caveats, but was shown above.
    yield from indented(caveat(text) for text in result.caveats if text != result.forecast.depends_on)
    # Results about Pods have a `cause`. Their remedies are shown once, after the last result.
    if remedies and result.would_fit_if and not result.HasField("cause"):
        yield from indented(item_text.remedies(result.would_fit_if))


def is_stuck(result: pb.SimulationResult) -> bool:
    """Whether the result of an update or a drain would fit, but cannot be reached."""
    return result.fits and result.forecast.outcome == pb.FORECAST_OUTCOME_STUCK


def may_get_stuck(result: pb.SimulationResult) -> bool:
    """Whether an update or a drain can end either way."""
    return result.forecast.outcome == pb.FORECAST_OUTCOME_DEPENDS


def _headline(result: pb.SimulationResult) -> Iterator[str]:
    """Yield the title with the verdict, and the cause if the server has named one."""
    headline = f"{result.title}: {_format_verdict(result)}"
    if not result.HasField("cause"):
        yield headline
        return
    if result.placed:
        headline += "; the next does not"
    yield from advice_text.cause(headline, result.cause)


def _format_verdict(result: pb.SimulationResult) -> str:
    """Format how many copies fit, such as `fits`, `2 of 3 fit` or `5 more fit`."""
    has_reached_limit = result.reason == LIMIT_REACHED
    placed = f"at least {result.placed}" if has_reached_limit else str(result.placed)
    verb = "fits" if result.placed == 1 else "fit"

    if result.per_node:  # a DaemonSet
        return f"fits on {placed} of {group_text.counted(result.requested, 'Node')}"
    if result.requested == 1 and not has_reached_limit:
        return _format_verdict_of_one_copy(result)
    if result.requested:
        return f"{placed} of {result.requested} {verb}"
    # `--count max` requests no number of copies, and always ends with a reason why the next copy does not fit.
    if result.reason:
        return f"{placed} more {verb}"
    return "nothing to place"


def _format_verdict_of_one_copy(result: pb.SimulationResult) -> str:
    if not result.fits:
        return "does not fit"
    if result.group.HasField("root"):
        return group_text.verdict(result.group)
    return "fits"


def _format_placements(result: pb.SimulationResult, *, wide: bool) -> str:
    """Format where the copies go, such as `on node-a (2), node-b and 5 more`."""
    shown = result.placements if wide else result.placements[:_MAX_LISTED_CANDIDATES]
    text = "on " + ", ".join(_format_placement(placement) for placement in shown)
    hidden_count = len(result.placements) - len(shown)
    if hidden_count:
        return Line(f"{text} and {hidden_count} more", hint="; see -o wide")
    return text


def _format_placement(placement: pb.CandidateCount) -> str:
    return f"{placement.candidate} ({placement.count})" if placement.count > 1 else placement.candidate


def _blocked_group_lines(result: pb.SimulationResult, *, wide: bool) -> Iterator[str]:
    """Yield what a group that does not fit needs, and what it lacks."""
    if result.placed:
        yield "The next copy does not fit."
    else:
        yield group_text.needs(result.group.root, "It")
    yield from group_text.outcome(result.group, max_domains=None if wide else group_text.DEFAULT_MAX_DOMAINS)
    yield from group_text.caveats(result.group)


def _reason_lines(result: pb.SimulationResult, *, wide: bool) -> Iterator[str]:
    """Yield why the next copy does not fit, or else the members of a single group if `wide`. Caveats follow."""
    if result.cause.facts or result.cause.others:
        # The headline has shown the facts. `others` count the Nodes that are ruled out for other reasons.
        yield from result.cause.others
    elif result.diagnosis.reasons:
        problem = "No candidate fits the next copy" if result.placed else "No candidate fits"
        yield f"{problem}: {result.diagnosis.considered} considered"
        yield from rejection_lines(result.diagnosis)
    elif result.reason:
        yield f"{result.reason}: {result.message}"
    elif wide and result.requested == 1 and result.group.HasField("root"):
        yield from group_text.members_table(result.group).lines()

    yield from group_text.caveats(result.group)
    yield from map(caveat, result.diagnosis.caveats)


def _forecast_lines(result: pb.SimulationResult, change: str) -> Iterator[str]:
    """Yield whether the `change` ("rollout" or "drain") completes, what blocks it, and the fix."""
    rollout = result.rollout
    forecast = result.forecast
    if result.HasField("rollout") and not rollout.replaces_pods:
        yield "The update replaces no running Pod"

    if may_get_stuck(result):
        yield f"It depends on {forecast.depends_on}"
        yield f"The {change} may get stuck{_progress_suffix(result)}"
    elif forecast.outcome == pb.FORECAST_OUTCOME_STUCK:
        # A new workload has no rollout, and its headline has said that it does not fit.
        if result.fits or result.HasField("rollout") or change == "drain":
            yield f"The {change} gets stuck{_progress_suffix(result)}"
    elif rollout.replaces_pods:
        yield f"The rollout completes{_limits_suffix(result)}, if the new Pods start and pass their probes"

    blocker = forecast.verdict.message or rollout.verdict.message
    # The result's own message is shown above, and an invalid field has a warning of its own.
    if blocker and blocker != result.message and not result.verdict.invalid_fields:
        yield from indented([blocker])
    if forecast.fix and forecast.fix not in result.message:
        yield from indented([Line(f"Fix: {forecast.fix}", "remedy")])


def _progress_suffix(result: pb.SimulationResult) -> str:
    """Format how far a rollout gets, such as ` with 2 of 5 updated`. It is empty if no Pod is replaced."""
    if not result.rollout.replaces_pods:
        return ""
    return f" with {result.rollout.updated} of {result.requested} updated{_limits_suffix(result)}"


def _limits_suffix(result: pb.SimulationResult) -> str:
    rollout = result.rollout
    if rollout.max_surge or rollout.max_unavailable:
        return f" (maxSurge {rollout.max_surge}, maxUnavailable {rollout.max_unavailable})"
    return ""
