"""The async client: one method for each RPC, plain arguments in, the API's own messages out.

    async with berth.Client("127.0.0.1:50051") as client:
        answer = await client.score("team-a/train-7")
        print(answer.chosen.name)

Nothing is decided here, and nothing is remembered between calls.
"""

from berth.client.groups import GroupCalls
from berth.client.inspection import InspectionCalls
from berth.client.placement import PlacementCalls
from berth.client.queue import QueueCalls


class Client(PlacementCalls, GroupCalls, InspectionCalls, QueueCalls):
    """A connection to one server, open inside `async with`. Safe for any number of concurrent calls on one loop.

    Every method raises BerthError and nothing else for a call that fails. `deadline`: seconds for one call, retries
    included. `max_view_age`: seconds; an older view is refused. `any_replica`: also a replica that does not lead may
    answer a read. A replica that does not lead names the leader, and is followed once.
    """
