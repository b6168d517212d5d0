"""Makes the PreviewPreemption calls behind `berth preempt` and `berth why`.

A *preview* says which items would be evicted so that a waiting item or group fits. It is used in three ways:

- `berth preempt` prints it as the whole answer: `preview_of`, or `preview_of_simulation` for larger manifests.
- `berth why` adds it to the explanation of one item or tree: `summary`.
- `berth why -f` adds previews to the steps of a simulation that do not fit: `copy_previews`.

This module imports gRPC, so verbs import it only when they are about to call a server.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from berth.cli.arguments import group_lookup
from berth.cli.connection.session import Session
from berth.cli.output.printing import to_json_dict
from berth.cli.wording import preemption_text
from berth.client import Client
from berth.errors import BerthError
from berth.v1 import preemption_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupRequest
from berth.v1.resources_pb2 import Diagnosis, Item, Verdict

if TYPE_CHECKING:
    from berth.cli.simulate.simulation_report import SimulationReport

Preemptor = Item | group_lookup.Named | PlanGroupRequest
"""A Pod or Run, the kind and name of a group in the cluster, or a tree of groups from manifests."""
_ALWAYS_PRESENT_LISTS: Final = ("victims", "brokenBudgets", "placements")
"""The JSON fields that are present even if they are empty, so that scripts can iterate over them."""


@dataclass(frozen=True, slots=True)
class Preview:
    """The answer as text and as JSON. `verdict` says whether the preemptor fits once the victims are gone."""

    lines: Sequence[str]
    data: dict[str, Any]
    verdict: Verdict


async def preview_of(client: Client, session: Session, preemptor: Preemptor, profile: str) -> Preview:
    """Preview the preemption for one item or tree. Raises ServerError UNKNOWN_ITEM."""
    answer = await _call_preview(client, session, preemptor, profile)
    return Preview(preemption_text.lines(answer), _to_json(answer), answer.verdict)


def preview_of_simulation(report: "SimulationReport") -> Preview:
    """Present a simulation with preemption as one preview. `simulation` in the JSON has each workload's result."""
    total = preemption_text.merged(result.preemption for result in report.results())
    if not report.answer.fits:
        total.outcome = pb.PREEMPTION_OUTCOME_UNSCHEDULABLE
    total.verdict.CopyFrom(report.verdict)
    data = _to_json(total) | {"simulation": report.data()}
    data["placements"] = [
        {"workload": result.title, "candidate": placement.candidate, "count": placement.count}
        for result in report.results()
        for placement in result.placements
    ]
    return Preview(report.lines(wide=True), data, report.verdict)


def copy_previews(*, source: "SimulationReport", destination: "SimulationReport") -> None:
    """Change `destination` in place: each step that does not fit gets the preview of the same step in `source`.

    Both reports are about the same input. `source` was simulated with preemption, and `destination` without.
    """
    for result, with_preemption in zip(destination.answer.results, source.answer.results, strict=False):
        if not result.fits and preemption_text.is_relevant(with_preemption.preemption):
            result.preemption.CopyFrom(with_preemption.preemption)
            drop_caveat(result.diagnosis)


def drop_caveat(diagnosis: Diagnosis) -> None:
    """Remove the caveat that preemption is ignored, from an answer that is shown together with a preview."""
    diagnosis.caveats[:] = [caveat for caveat in diagnosis.caveats if caveat != preemption_text.CAVEAT]


async def summary(
    client: Client, session: Session, preemptor: Preemptor, profile: str
) -> pb.PreviewPreemptionResponse | None:
    """Return the preview for something that does not fit, or None if it adds nothing to an explanation."""
    try:
        answer = await _call_preview(client, session, preemptor, profile)
    except BerthError as error:
        # The item may have been deleted since it was explained, or the server may not accept it for a preview.
        if error.reason in ("UNKNOWN_ITEM", "INVALID_FIELD"):
            return None
        raise
    return answer if preemption_text.is_relevant(answer) else None


async def _call_preview(
    client: Client, session: Session, preemptor: Preemptor, profile: str
) -> pb.PreviewPreemptionResponse:
    if not isinstance(preemptor, tuple):
        return await client.preview_preemption(preemptor, profile=profile)
    # `group/NAME` may be a PodGroup or a CompositePodGroup, so `by_name` tries each.
    return await group_lookup.by_name(
        session, preemptor, lambda group: client.preview_preemption(group, profile=profile)
    )


def _to_json(answer: pb.PreviewPreemptionResponse) -> dict[str, Any]:
    data = to_json_dict(answer)
    for name in _ALWAYS_PRESENT_LISTS:
        data.setdefault(name, [])
    return data
