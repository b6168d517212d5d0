"""Overrules "fits" for a workload that has room, but whose manifest shows that it would not start.

The server cannot tell, because it ignores unknown fields, and gets all Pods of a gang at once.
"""

from collections.abc import Sequence
from dataclasses import replace

from berth.application import Application, Workload
from berth.cli.simulate.simulation_report import SimulationReport
from berth.cli.simulate.simulation_sums import caveats_of
from berth.cli.wording.item_text import CAVEAT_PREFIX
from berth.cli.wording.verdicts import is_negative
from berth.manifests.gangs import LABEL_IS_IGNORED
from berth.v1.resources_pb2 import VERDICT_CODE_INELIGIBLE, VERDICT_CODE_REFUSED, Verdict
from berth.v1.simulation_pb2 import SimulationResult


def with_faults_of_input(report: SimulationReport) -> SimulationReport:
    """Return the report with a "no" for each such object. This changes `report.answer` in place."""
    application = report.application
    faults = []
    for workload, steps in report.steps_by_workload():
        if workload is not None and (fault := _fault_of(workload, steps, application)):
            faults.append(fault)
            for step in steps:
                _overrule(step, fault)

    # An object without Pods, such as a claim, has no result of its own.
    placed_origins = {entry.origin for entry in application.entries}
    refused_titles = {refusal.title for refusal in report.answer.refused}
    for origin, field in application.misspelled.items():
        kind, namespace, name = origin.name
        title = f"{kind} {namespace}/{name}"
        if origin not in placed_origins and title not in refused_titles:
            fault = _refusal_of(field)
            faults.append(fault)
            report.answer.refused.add(title=title, reason=fault.reason, message=fault.message, verdict=fault)

    if not faults:
        return report
    if not is_negative(report.verdict):
        report.answer.verdict.CopyFrom(faults[0])
    report.answer.fits = False
    report.answer.copies = 0
    del report.answer.remedies[:]  # more room would not help
    return replace(report, pod_set_reports={})


def _fault_of(workload: Workload, steps: Sequence[SimulationResult], application: Application) -> Verdict | None:
    origins = dict.fromkeys(entry.origin for part in workload.parts for entry in part)
    for origin in origins:
        if origin in application.misspelled:
            return _refusal_of(application.misspelled[origin])

    # If several objects have Pods in the gang, the others may complete it.
    first, *others = [origin for origin in origins if not origin.source.kind.endswith("PodGroup")] or origins
    if first.deadlock and not others and any(map(_has_yet_to_form, steps)):
        return Verdict(code=VERDICT_CODE_INELIGIBLE, reason="NeverStarts", message=first.deadlock)
    return None


def _has_yet_to_form(step: SimulationResult) -> bool:
    """Whether the step has new Pods, which wait for a gang that does not run already."""
    gang = step.group.root
    has_formed = max(gang.scheduled, step.existing) >= gang.minimum > 0  # an update has removed the existing Pods
    has_new_pods = bool(step.items_requested or gang.pending)
    return has_new_pods and not has_formed and CAVEAT_PREFIX + LABEL_IS_IGNORED not in caveats_of(step)


def _refusal_of(field: str) -> Verdict:
    mistake = "does not name one mode" if field == "spec.mode" else "is misspelled"
    message = f"kubectl would refuse it, because {field} {mistake}"
    return Verdict(code=VERDICT_CODE_REFUSED, reason="UnknownField", message=message)


def _overrule(step: SimulationResult, fault: Verdict) -> None:
    """Keep what the step asks for, and drop all that it says about placements."""
    kept = ("title", "kind", "namespace", "name", "requested", "items_requested", "per_node", "existing")
    fields = {name: getattr(step, name) for name in kept}
    step.CopyFrom(SimulationResult(**fields, reason=fault.reason, message=fault.message, verdict=fault))
