"""A hold meets what the table of single faults leaves out: two faults at once, or one that outlasts the term."""

import asyncio

import pytest

from berth_server.api.ports import ObjectRef
from berth_server.auth.access import TOKEN_SECONDS
from berth_server.objects.item import PLACED_BY
from testkit.groups.group_objects import member_pod
from testkit.hold_faults.cells import Cell, Row
from testkit.hold_faults.faults import WAITING_SECONDS, Fault
from testkit.hold_faults.lives import Life
from testkit.hold_faults.network import broken_connection

OUTAGE_SECONDS = TOKEN_SECONDS + 10
"""The reviews of both the right and the token expire in this time."""


async def reviews_fail(cell, send):
    reviewer = cell.site.reviewer
    reviewer.away = True
    asyncio.get_running_loop().call_later(OUTAGE_SECONDS, setattr, reviewer, "away", False)
    return await send()


async def answer_and_node_are_lost(cell, send):
    await send()
    await cell.site.api.delete(ObjectRef("Node", "", "n1"))
    await asyncio.sleep(0.1)
    raise broken_connection()


async def member_and_leader_are_replaced(cell, send):
    waiting = asyncio.create_task(send())
    await asyncio.sleep(WAITING_SECONDS)
    await cell.site.api.delete(ObjectRef("Pod", "ns", "a"))
    cell.site.api.load([member_pod("c", labels={PLACED_BY: "me"}, priority=10)])
    await asyncio.sleep(0.1)
    cell.fail_over()
    return await waiting


CASES = [
    (Row(Life("item", preparation=OUTAGE_SECONDS), "prepare", "RenewReservations"), reviews_fail),
    (Row(Life("group", is_group=True, preparation=OUTAGE_SECONDS), "prepare", "RenewReservations"), reviews_fail),
    (
        Row(Life("item", transfers=True, want="CandidateGone"), "transfer", "TransferReservation"),
        answer_and_node_are_lost,
    ),
    (
        Row(
            Life("group", is_group=True, wait=60, loses_its_name=True, want="UNKNOWN_ITEM"),
            "enter",
            "WaitForReservation",
        ),
        member_and_leader_are_replaced,
    ),
]


@pytest.mark.parametrize(("row", "act"), CASES, ids=lambda value: getattr(value, "__name__", None) or value.life.name)
def test_a_hold_ends_bound_or_with_the_true_cause_and_leaves_nothing(row, act):
    assert Cell(row.life, is_sync=False, row=row, fault=Fault(act.__name__, act)).problems() == []
