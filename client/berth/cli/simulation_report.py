"""Sums up a simulation by workload, as text and as JSON. It must not call a server or print.

The server answers by *step*, but the user thinks in workloads. One workload may take several steps, such as a JobSet
with a leader and workers. Each such role is a *Pod set*. This module adds up the steps of each workload, and names the
Pod sets that do not fit.

The results are always in this order: the objects that were named on the command line, the workloads of the manifests,
and the owners of the items that a drain evicts.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

from berth.application import Application, Workload
from berth.application.values import mapping
from berth.cli import advice_text, group_text, preemption_text, simulation_text
from berth.cli.lines import indented
from berth.cli.printing import to_json_dict
from berth.cli.table import Table, abridged_list, printable
from berth.cli.verdicts import verdict_of
from berth.v1 import simulation_pb2 as pb
from berth.v1.preemption_pb2 import PreviewPreemptionResponse
from berth.v1.resources_pb2 import Verdict

_EXPLANATION: Final = ("diagnosis", "group", "reason", "would_fit_if", "cause")
"""The fields of a result that say why it does not fit."""
_OUTCOMES: Final = {
    pb.FORECAST_OUTCOME_COMPLETES: "completes",
    pb.FORECAST_OUTCOME_DEPENDS: "depends",
    pb.FORECAST_OUTCOME_STUCK: "stuck",
}


@dataclass(frozen=True, slots=True)
class SimulationReport:
    """The response to a simulation, with what is needed to word it.

    Attributes:
        application: The manifests that were simulated.
        answer: The server's response.
        counting: True for `--count max`.
        copies: True if the whole input was repeated.
        conclusion: The end of the last line, such as the result of a search for the number of Nodes to add.
        preempts: True if the placements rely on evictions.
        adds: True if a workload that exists is placed beside its running Pods, although nobody asked for more copies.
        updates: True if a workload that exists replaces its running Pods.
    """

    application: Application
    answer: pb.SimulateResponse
    counting: bool = False
    copies: bool = False
    conclusion: str = ""
    preempts: bool = False
    adds: bool = False
    updates: bool = False
    without_gang: Mapping[str, "SimulationReport"] = field(default_factory=dict)
    """By the title of a gang that does not fit, the report on its Pod sets alone."""

    @property
    def verdict(self) -> Verdict:
        """The verdict on all workloads together."""
        return verdict_of(self.answer)

    def results(self) -> list[pb.SimulationResult]:
        """Return one result for each workload, then one for each owner of evicted items."""
        return [result for result, _ in self._with_failing_sets()]

    def _with_failing_sets(self) -> Iterator[tuple[pb.SimulationResult, list[pb.SimulationResult]]]:
        """Yield each of `results`, with a result for each of its Pod sets that does not fit."""
        workloads = self.application.workloads
        remaining = iter(self.answer.results)
        steps_of_manifests = sum(len(workload.parts) for workload in workloads)  # each part is one step
        named = islice(remaining, len(self.answer.results) - steps_of_manifests)
        yield from ((result, []) for result in named)
        for workload in workloads:
            steps = list(islice(remaining, len(workload.parts)))
            failing = list(_failing_sets(workload, steps))
            if alone := self.without_gang.get(workload.title):
                failing = list(_failing_sets(alone.application.workloads[0], alone.answer.results)) or failing
            yield _merged(workload, steps), failing
        yield from ((result, []) for result in self.answer.evicted)

    def details(self, *, wide: bool = False, remedies: bool = False) -> Iterator[list[str]]:
        """Yield the lines of each of `results`."""
        results = self.results()
        new = self._new_workloads(results)
        changes = self._changes(results)
        for position, (result, failing) in enumerate(self._with_failing_sets()):
            # Each Pod set has its own explanation. That of a gang also says how many members it lacks.
            if failing and result.title not in self.without_gang:
                for name in _EXPLANATION:
                    result.ClearField(name)
            lines = list(simulation_text.lines(result, wide=wide, remedies=remedies, change=changes[position]))
            for pod_set in failing:
                lines += indented(simulation_text.lines(pod_set, wide=wide, remedies=remedies))
            if position in new:
                lines += indented(["No running Pods of it were found, so it counts as new"])
            yield lines

    def _changes(self, results: Sequence[pb.SimulationResult]) -> list[str]:
        """Return for each result what its forecast is about: "rollout" or "drain"."""
        drained = len(self.answer.evicted)
        return ["rollout"] * (len(results) - drained) + ["drain"] * drained

    def _new_workloads(self, results: Sequence[pb.SimulationResult]) -> set[int]:
        """Return the positions of the workloads for which an update found no Pods. Their names may be wrong."""
        if not self.updates:
            return set()
        first_position = len(results) - len(self.answer.evicted) - len(self.application.workloads)
        workloads = enumerate(self.application.workloads, first_position)
        return {
            position for position, workload in workloads if _is_new(results[position]) and not _runs_at_times(workload)
        }

    def data(self) -> dict[str, Any]:
        """Return the response as JSON, with the totals of each workload and the last line of the text.

        That line takes the place of the response's own `verdict`, because scripts read it under that name.
        """
        results = self.results()
        workloads = [_workload_data(result, failing) for result, failing in self._with_failing_sets()]
        # `skipped.name` has the kind, the namespace and the name.
        names = [
            dict(zip(("kind", "namespace", "name"), skipped.name, strict=True)) for skipped in self.application.left_out
        ]
        left_out = {"leftOut": names} if names else {}
        return {**to_json_dict(self.answer), "workloads": workloads, **left_out, "verdict": self._last_line(results)}

    def refer_to_warnings(self, first: int) -> None:
        """Replace each message about an invalid field with a pointer to its warning, which also has the file and line.

        `first` is the index of the first step that comes from a manifest.
        """
        for result in self.answer.results[first:]:
            if result.verdict.invalid_fields:
                result.message = f"see the warning about {result.verdict.invalid_fields[0].field}"

    def lines(self, *, wide: bool = False, remedies: bool = False) -> list[str]:
        """Return the details of each workload, a table if there are several, and the verdict.

        An upgrade or a drain has many workloads, so those that simply complete share one line, unless it is `wide`.
        """
        results = self.results()
        output = ["The last copy that was tried:"] if self.copies else []
        output += [f"{refusal.title}: {refusal.message}" for refusal in self.answer.refused]
        is_brief = bool(self.updates or self.answer.evicted) and len(results) > 1 and not wide
        output += self._workload_lines(results, is_brief=is_brief, wide=wide, remedies=remedies)
        output += [
            "{} {}/{}: left out, and may create Pods".format(*skipped.name) for skipped in self.application.left_out
        ]
        evicted = self.answer.evicted
        all_complete = all(result.forecast.outcome == pb.FORECAST_OUTCOME_COMPLETES for result in evicted)
        if evicted and all_complete and not any(map(_caveats, evicted)):
            output.append("The drain completes")
        output += self.remedies()
        if not self.counting:
            if len(results) > 1 and not is_brief:
                output += ["", *_table(results, self._changes(results)), ""]
            output.append(self._last_line(results))
        return list(map(printable, output))

    def _workload_lines(
        self, results: Sequence[pb.SimulationResult], *, is_brief: bool, wide: bool, remedies: bool
    ) -> list[str]:
        new = self._new_workloads(results)
        shown: list[str] = []
        uneventful: list[str] = []
        for position, lines in enumerate(self.details(wide=wide, remedies=remedies)):
            if not (is_brief and _is_uneventful(results[position])):
                shown += lines
            elif position in new:
                uneventful.insert(0, f"{results[position].title} (new)")
            else:
                uneventful.append(results[position].title)
        if uneventful:
            shown.append(f"No obstacle for {abridged_list(uneventful, 80)}; see -o wide")
        return shown

    def remedies(self) -> list[str]:
        """Return the lines about the changes with which everything would fit."""
        namespace = next((result.namespace for result in self.answer.results), "")
        return list(advice_text.remedies(self.answer.remedies, namespace))

    def summary(self) -> str:
        """Return the last line of the text."""
        return self._last_line(self.results())

    def _setbacks(self, results: Sequence[pb.SimulationResult]) -> Iterator[str]:
        """Yield a clause for the rollouts and for the drain that would or may get stuck."""
        evicted = self.answer.evicted
        rollouts = results[: len(results) - len(evicted)]
        for verb, applies in (("would", simulation_text.is_stuck), ("may", simulation_text.may_get_stuck)):
            if count := sum(map(applies, rollouts)):
                yield f"{group_text.counted(count, 'rollout')} {verb} get stuck"
        if any(map(simulation_text.is_stuck, evicted)):
            yield "the drain would get stuck"
        elif any(map(simulation_text.may_get_stuck, evicted)):
            yield "the drain may get stuck"

    def _totals(self, results: Sequence[pb.SimulationResult]) -> str:
        """Return the start of the last line, such as `2 of 3 workloads fit (7 of 9 Pods)`."""
        if self.copies:
            least = "at least " if any(result.reason == simulation_text.LIMIT_REACHED for result in results) else ""
            return f"{least}{self.answer.copies} whole {'copy fits' if self.answer.copies == 1 else 'copies fit'}"
        placed = sum(result.items_placed for result in results)
        wanted = sum(result.items_requested for result in results)
        nouns = sorted({"Run" if is_runs(result) else "Pod" for result in results}) or ["Pod"]
        noun = " and ".join(noun if wanted == 1 else f"{noun}s" for noun in nouns)
        workloads = f"{group_text.counted(len(results), 'workload')} {'fits' if len(results) == 1 else 'fit'}"
        line = f"{sum(result.fits for result in results)} of {workloads}"
        return line if self.counting else f"{line} ({placed} of {wanted} {noun})"

    def _last_line(self, results: Sequence[pb.SimulationResult]) -> str:
        """Return the totals, followed by whatever qualifies them: evictions, stuck rollouts, caveats and refusals."""
        line = self._totals(results)
        victims = sum(result.preemption.victim_count for result in results)
        # Otherwise the victims come from previews, on which the placements do not rely.
        if victims and (self.preempts or self.updates or self.answer.evicted):
            line += f", after {group_text.counted(victims, 'eviction')}"
        if setbacks := " and ".join(self._setbacks(results)):
            line += f", but {setbacks}"
        # What a forecast depends on is also among the caveats, but "may get stuck" has covered that.
        if uncertain := sum(bool(set(_caveats(result)) - {result.forecast.depends_on}) for result in results):
            line += f", {uncertain} with caveats"
        if refused := len(self.answer.refused):
            line += f", {group_text.counted(refused, 'object')} refused"
        if left_out := len(self.application.left_out):
            line += f", {group_text.counted(left_out, 'object')} left out"
        line += self._how_it_was_counted(results)
        return f"{line}; {self.conclusion}" if self.conclusion else line

    def _how_it_was_counted(self, results: Sequence[pb.SimulationResult]) -> str:
        text = ""
        if self.adds and (existing := sum(result.existing for result in results)):
            running = f"{group_text.counted(existing, 'Pod')} that already {'runs' if existing == 1 else 'run'}"
            text += f"; counted in addition to {running}, see simulate --update"
        if new := len(self._new_workloads(results)):
            counts = "counts" if new == 1 else "count"
            text += f"; no running Pods were found for {group_text.counted(new, 'workload')}, which {counts} as new"
        return text


def _merged(workload: Workload, results: Sequence[pb.SimulationResult]) -> pb.SimulationResult:
    """Add up the steps of a workload. The explanation is that of the first step that does not fit."""
    merged = pb.SimulationResult()
    merged.CopyFrom(next((result for result in results if not result.fits), results[0]))
    if workload.name is not None:
        merged.title = workload.title
        merged.kind, merged.namespace, merged.name = workload.name
    if len(results) > 1:
        # The fields are 32-bit integers.
        merged.requested = merged.items_requested = min(sum(result.items_requested for result in results), 2**31 - 1)
        merged.existing = sum(result.existing for result in results)
        merged.placed = merged.items_placed = sum(result.items_placed for result in results)
        places = Counter[str]()
        for result in results:
            places.update({place.candidate: place.count for place in result.placements})
        del merged.placements[:]
        merged.placements.extend(pb.CandidateCount(candidate=name, count=n) for name, n in sorted(places.items()))
        _merge_preemptions(merged, [result.preemption for result in results])
    shown = _caveats(merged)
    others = dict.fromkeys([*workload.caveats, *(caveat for result in results for caveat in _caveats(result))])
    merged.caveats.extend(caveat for caveat in others if caveat not in shown)
    return merged


def _failing_sets(workload: Workload, results: Sequence[pb.SimulationResult]) -> Iterator[pb.SimulationResult]:
    """Yield the sum for each Pod set that does not fit, if the steps of the workload have different Pod sets."""
    by_name: dict[str, list[pb.SimulationResult]] = {}
    for part, result in zip(workload.parts, results, strict=True):
        name = " and ".join(dict.fromkeys(entry.pod_set for entry in part if entry.pod_set))
        by_name.setdefault(name, []).append(result)
    if len(by_name) <= 1:
        return
    for name, steps in by_name.items():
        if not all(step.fits for step in steps):
            failing = _merged(Workload(parts=[]), steps)  # an empty workload adds no name and no caveats
            failing.title = f"Pod set {name}"
            failing.name = name
            for shared in ("placements", "caveats", "preemption"):
                failing.ClearField(shared)  # the workload has them
            yield failing


def _pod_set_data(result: pb.SimulationResult) -> dict[str, str]:
    return {"name": result.name, "reason": result.reason, "message": result.message}


def _merge_preemptions(into: pb.SimulationResult, previews: Sequence[PreviewPreemptionResponse]) -> None:
    relevant = [preview for preview in previews if preview.victim_count or preview.awaited_count]
    if len(relevant) == 1:
        into.preemption.CopyFrom(relevant[0])
    elif relevant:
        into.preemption.CopyFrom(preemption_text.merged(relevant))


def _caveats(result: pb.SimulationResult) -> list[str]:
    members = (caveat for member in group_text.members_of(result.group) for caveat in member.caveats)
    return list(dict.fromkeys([*result.caveats, *result.diagnosis.caveats, *members]))


def is_runs(result: pb.SimulationResult) -> bool:
    """Whether the result is about Runs, and not about Pods."""
    return result.kind == "Run" or any(member.kind == "Run" for member in group_text.members_of(result.group))


def _is_new(result: pb.SimulationResult) -> bool:
    """Whether the result asks for Pods, and the workload has no running Pods yet."""
    return bool(result.items_requested) and not (result.existing or is_runs(result))


def _runs_at_times(workload: Workload) -> bool:
    """Whether the workload is a CronJob, or a hook of Helm or Argo CD. These usually have no Pods."""
    first_manifest = workload.parts[0][0]
    source = first_manifest.origin.source  # the object as the file has it
    annotations = mapping(source.body, "metadata", "annotations")
    return source.kind == "CronJob" or "helm.sh/hook" in annotations or "argocd.argoproj.io/hook" in annotations


def _is_uneventful(result: pb.SimulationResult) -> bool:
    """Whether a rollout or a drain completes without an obstacle, a preemption or a caveat."""
    completes = result.forecast.outcome == pb.FORECAST_OUTCOME_COMPLETES or not result.items_requested
    has_obstacle = not result.fits or simulation_text.is_stuck(result) or result.preemption.victim_count
    return completes and not has_obstacle and not _caveats(result)


def _table(results: Sequence[pb.SimulationResult], changes: Sequence[str]) -> Iterator[str]:
    rows = [
        [*_kind_and_name(result), f"{result.items_placed}/{result.items_requested}", _fits(result, change)]
        for result, change in zip(results, changes, strict=True)
    ]
    return Table(["KIND", "NAME", "PLACED", "FITS"], rows).lines()


def _fits(result: pb.SimulationResult, change: str) -> str:
    if simulation_text.may_get_stuck(result):
        return "it depends"
    if simulation_text.is_stuck(result):
        return f"{change} stuck"
    return "yes" if result.fits else "no"


def _workload_data(result: pb.SimulationResult, failing: Sequence[pb.SimulationResult]) -> dict[str, Any]:
    data: dict[str, Any] = {
        "title": result.title,
        "fits": result.fits,
        "itemsRequested": result.items_requested,
        "itemsPlaced": result.items_placed,
    }
    if caveats := _caveats(result):
        data["caveats"] = caveats
    if result.HasField("rollout"):
        data["rolloutCompletes"] = result.rollout.completes
    if result.forecast.outcome in _OUTCOMES:
        data["forecast"] = _OUTCOMES[result.forecast.outcome]
    if failing:
        data["failingPodSets"] = [_pod_set_data(pod_set) for pod_set in failing]
    return data


def _kind_and_name(result: pb.SimulationResult) -> tuple[str, str]:
    return (result.kind, f"{result.namespace}/{result.name}") if result.name else (result.title, "")
