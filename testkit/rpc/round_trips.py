"""Counts the round trips that a remote driver makes one after the other. A slow link multiplies that number."""

from functools import partial

from berth_server.rpc.remote import RemotePlacing


class CountingPlacing(RemotePlacing):
    """`round_trips` is the longest chain of calls in which each was sent after the one before it was answered.

    Done does not count, because no decision waits for it.
    """

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.round_trips = 0
        for verb in ("pop", "plan", "filter", "score", "reserve", "bind"):
            setattr(self, verb, partial(self._count, getattr(self, verb)))

    async def _count(self, call, *arguments, **options):
        length_with_call = self.round_trips + 1
        try:
            return await call(*arguments, **options)
        finally:
            self.round_trips = max(self.round_trips, length_with_call)
