"""The async client. It has one method for each RPC, which takes plain arguments and returns the API's messages.

    async with berth.Client("127.0.0.1:50051") as client:
        answer = await client.score("team-a/train-7")
        print(answer.chosen.name)

The client makes no scheduling decisions and caches no results. `Client` inherits its methods from these files:

- `connections`: opens and closes the client. It has a route to its target, and one to the leader after a redirect.
- `routes`: replaces a connection that seems bad.
- `transport`: deadlines, retries, and following a redirect to the leader.
- `placement`, `groups`, `queue`, `inspection`: the methods for the RPCs, in one file for each gRPC service.
- `holding`: `hold` and `hold_group`, which keep a reservation during an `async with` block.

`holding` is built on these files:

- `grants`: the calls that one hold makes, and their recovery from lost responses and failovers.
- `item_grant`, `group_grant`: the RPCs behind those calls, for one item and for a group.
- `renewing`: one background task that renews all holds of a client in batches.
- `uids`: looks up the UID of an item or a group that the caller has only named.
"""

from berth.client.holding import HoldingCalls
from berth.client.inspection import InspectionCalls
from berth.client.queue import QueueCalls


class Client(HoldingCalls, InspectionCalls, QueueCalls):
    """A connection to Berth, for asyncio programs. Open it with `async with` or `open`.

    Tasks on one event loop may share a client. Nested and concurrent `async with` blocks share the connection, and the
    last one to end closes it. A failed call always raises BerthError. The client finds the leader among Berth's
    replicas by itself.

    An *item* is a Run or a Pod. A *candidate* is where an item can go: a Runtime Pod for a Run, a Node for a Pod. A
    *tree* is a PodGroup, or a CompositePodGroup with all groups below it. A *driver* is a scheduling loop, which takes
    its items from Berth's queue with `pop`.

    These arguments mean the same in every method that has them:

    - `profile` names a set of plugins from the server's configuration. Leave it empty for the default.
    - `max_view_age` makes the call fail if the server's view of the cluster is older than this many seconds.
    - `any_replica` allows a replica that is not the leader to answer.
    - `hold` is the number of seconds after which a reservation expires, unless it is renewed. The default is 30.
    - `owner_token` is any text that tells apart the workers of one account. Every call about a reservation must pass
      the token with which it was made.
    - `attempt_id` is only for a driver, which gets it from `pop`.
    - `page_size` and `page_token` select a page of a list. Pass the `next_page_token` of one response to get the next
      page, or let `berth.listing` do that.
    """
