"""The result of `berth why`, and the pieces that the explanations of items and of groups both need."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from berth.cli.output.printing import to_json_dict
from berth.cli.preempt import previews
from berth.cli.wording import preemption_text
from berth.v1 import resources_pb2 as pb
from berth.v1.inspection_service_pb2 import ExplainResponse
from berth.v1.preemption_pb2 import PreviewPreemptionResponse


@dataclass(frozen=True, slots=True)
class Explanation:
    """The answer as text and as JSON.

    If the subject is one Run or Pod, `answer` and `preview` are the responses that the text is made from.
    """

    lines: Sequence[str]
    data: dict[str, Any]
    verdict: pb.Verdict
    answer: ExplainResponse | None = None
    preview: PreviewPreemptionResponse | None = None


def name_of_item(item: pb.Item) -> str:
    """Return the name of a Pod, a Run or a manifest. A manifest may have none."""
    return item.pod.name or item.run.name or _manifest_metadata(item, "name")


def namespace_of_item(item: pb.Item) -> str:
    """Return the namespace of a Pod or a manifest, or else "". Only remedies for Pods need it, to shorten names."""
    return item.pod.namespace or _manifest_metadata(item, "namespace")


def _manifest_metadata(item: pb.Item, field: str) -> str:
    metadata = to_json_dict(item.manifest).get("metadata") or {}
    return metadata.get(field) or ""


def preview_lines(preview: PreviewPreemptionResponse | None) -> list[str]:
    """Return the lines about a preview of preemption, if there is a preview."""
    if preview is None:
        return []
    return list(preemption_text.summary(preview))


def preview_fields(preview: PreviewPreemptionResponse | None) -> dict[str, Any]:
    """Return the JSON fields about a preview of preemption, if there is a preview."""
    if preview is None:
        return {}
    return {"preemption": to_json_dict(preview)}


def drop_caveat_if_previewed(answer: ExplainResponse, preview: PreviewPreemptionResponse | None) -> None:
    """Remove the caveat that `answer` ignores preemption, if a preview of preemption is shown with the answer."""
    if preview is not None:
        previews.drop_caveat(answer.plan.diagnosis)
