"""Reads what the page of an item and the report of `berth explain --html` show."""

from contextlib import suppress
from dataclasses import dataclass

from berth.cli.amounts import of_item
from berth.cli.explanation import explained
from berth.cli.session import Session
from berth.client import Client
from berth.errors import PermissionDeniedError
from berth.ui.outline import Block, outline
from berth.v1.inspection_service_pb2 import ExplainResponse
from berth.v1.preemption_pb2 import PreviewPreemptionResponse
from berth.v1.resources_pb2 import Item


@dataclass(frozen=True, slots=True)
class ItemAnswer:
    """The response of Explain, the text of `berth why`, and the preview of a preemption if one is relevant."""

    answer: ExplainResponse
    blocks: list[Block]
    preview: PreviewPreemptionResponse | None


async def read(client: Client, session: Session, item: Item, profile: str, rows: int) -> ItemAnswer:
    """Explain the item, with the plugins' results for `rows` candidates."""
    found = await explained(client, session, item, profile, matrix_rows=rows)
    assert found.answer is not None
    await _add_amounts(client, found.answer)
    # The preview has a section of its own.
    blocks = [each for each in outline(found.lines) if found.preview is None or each.text != found.preview.message]
    return ItemAnswer(found.answer, blocks, found.preview)


async def _add_amounts(client: Client, answer: ExplainResponse) -> None:
    """Change a Node's `Insufficient cpu` to `cpu: needs 4, free 1`, if the diagnosis reports the request."""
    reasons = (*answer.plan.diagnosis.reasons, *answer.nearest.reasons)
    needs = {lack.resource: lack.needs for each in reasons for lack in each.lacks}
    rows = {row.candidate.name: row for row in answer.matrix.rows if row.rejections}
    if answer.plan.pool.kind != "Pod" or not needs or not rows:
        return
    with suppress(PermissionDeniedError):
        for node in (await client.list_candidates(kind="Pod", names=list(rows), page_size=len(rows))).candidates:
            for rejection in rows[node.candidate.name].rejections:
                parts = rejection.detail.split(", ")
                for number, part in enumerate(parts):
                    if (name := part.removeprefix("Insufficient ")) in needs and name != part:
                        free = max(node.resources[name].capacity - node.resources[name].used, 0)
                        wanted, left = (of_item("Pod", name, each) for each in (needs[name], free))
                        parts[number] = f"{name}: needs {wanted}, free {left}"
                rejection.detail = ", ".join(parts)
