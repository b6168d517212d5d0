"""The async client. It has one method for each RPC, which takes plain arguments and returns the API's messages.

    async with berth.Client("127.0.0.1:50051") as client:
        answer = await client.score("team-a/train-7")
        print(answer.chosen.name)

The client makes no scheduling decisions and caches no results.
"""

from berth.client.holding import HoldingCalls
from berth.client.inspection import InspectionCalls
from berth.client.queue import QueueCalls


class Client(HoldingCalls, InspectionCalls, QueueCalls):
    """A connection to one server. Open it with `async with`; concurrent calls on one event loop are safe.

    An item is a Run or a Pod. A candidate is where an item can go: a Runtime Pod for a Run, a Node for a Pod.

    A failed call always raises BerthError. If a replica that is not the leader redirects a call, the client follows the
    redirect once.

    Reads take these options:

    - `profile`: a profile from the server's configuration; empty for the default.
    - `max_view_age`: fail if the server's view of the cluster is older than this many seconds.
    - `any_replica`: allow a replica that is not the leader to answer.
    """
