"""Gathers the explanation of one Pod or Run, for the item's page and for the report of `berth explain --html`.

The wording comes from `berth why`, so that the browser and the terminal agree.
"""

from dataclasses import dataclass

from berth.cli.connection.session import Session
from berth.cli.why.explanation import explain_subject
from berth.cli.wording.verdicts import is_negative
from berth.client import Client
from berth.ui.outline import Block, outline
from berth.v1.inspection_service_pb2 import ExplainResponse
from berth.v1.preemption_pb2 import PreviewPreemptionResponse
from berth.v1.resources_pb2 import VERDICT_CODE_PLACED, Item, Verdict


@dataclass(frozen=True, slots=True)
class ItemAnswer:
    """The response of Explain, the text of `berth why` as nested `blocks`, and any preview of a preemption."""

    answer: ExplainResponse
    blocks: list[Block]
    preview: PreviewPreemptionResponse | None
    verdict: Verdict
    """Whether the item would be placed. For a member of a group, this is the verdict on the whole group."""

    @property
    def badge(self) -> str:
        """The cause, or else the reason. For an item that has ended, it is the phase."""
        answer = self.answer
        return answer.cause.reason or (answer.phase if answer.reason == "Terminal" else answer.reason)

    @property
    def style(self) -> str:
        """The CSS class of the badge: only an item that is placed or has succeeded, without trouble, is `good`."""
        if self.badge in ("Succeeded", "Cancelled"):
            return "good" if self.badge == "Succeeded" else "idle"
        if is_negative(self.verdict):
            return "bad"
        if self.verdict.code != VERDICT_CODE_PLACED:
            return "idle"
        return "warn" if self.answer.HasField("cause") or self.answer.phase == "Failed" else "good"


async def read(client: Client, session: Session, item: Item, profile: str, rows: int) -> ItemAnswer:
    """Explain the item, with the plugins' results for `rows` candidates."""
    explanation = await explain_subject(client, session, item, profile, matrix_rows=rows)
    assert explanation.answer is not None  # only the explanation of a group or a workload has none
    # The preview has a section of its own.
    blocks = [block for block in outline(explanation.lines) if block.role != "preview"]
    return ItemAnswer(explanation.answer, blocks, explanation.preview, explanation.verdict)
