"""Reads the verdict of a response, from which every `--exit-code` comes.

A verdict is the server's one-word answer to whether the subject would be placed, such as FITS, UNSCHEDULABLE or
REFUSED.

This module imports gRPC, so verbs import it only when they are about to call a server.
"""

from collections.abc import Iterable
from typing import Any, Final

from berth.cli.output.printing import to_json_dict
from berth.client import Client
from berth.items import inline_group
from berth.v1 import resources_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupRequest

# NOT_JUDGED means that Berth cannot tell whether the subject fits, so it gets the benefit of the doubt.
_FAVOURABLE_CODES: Final = (pb.VERDICT_CODE_FITS, pb.VERDICT_CODE_PLACED, pb.VERDICT_CODE_NOT_JUDGED)


def is_negative(verdict: pb.Verdict) -> bool:
    """Whether the subject would not be placed. A code that this version does not know counts as negative."""
    return verdict.code not in _FAVOURABLE_CODES


def first_negative(verdicts: Iterable[pb.Verdict]) -> pb.Verdict:
    """Return the verdict on several subjects together: the first negative verdict, or else FITS."""
    for verdict in verdicts:
        if is_negative(verdict):
            return verdict
    return pb.Verdict(code=pb.VERDICT_CODE_FITS)


async def verdict_of_item(client: Client, item: pb.Item, response: Any, profile: str) -> pb.Verdict:
    """Return the verdict of a response about one item. For the member of a group, that takes a call of PlanGroup."""
    verdict: pb.Verdict = response.verdict
    if verdict.code != pb.VERDICT_CODE_WITH_GROUP:
        return verdict
    return (await client.plan_group(as_member(item), profile=profile)).verdict


def as_member(item: pb.Item) -> pb.Item | PlanGroupRequest:
    """Return the argument with which PlanGroup plans the item's group. A manifest is sent as an inline group."""
    return inline_group(to_json_dict(item.manifest)) if item.HasField("manifest") else item
