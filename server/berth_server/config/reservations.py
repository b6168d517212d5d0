"""`reservations` in the configuration file: how much one authenticated caller may hold without binding it."""

from typing import Annotated

from msgspec import Meta

from berth_server.config.values import Count
from berth_server.objects.frozen import Frozen


class ReservationsConfig(Frozen):
    """What a caller waits for in the queue counts as held."""

    max_per_caller: Count = 64
    """The most reservations of one caller. Those of a group count as one."""
    max_percent_of_pool: Annotated[int, Meta(ge=1, le=100)] = 25
    """The most that one caller may hold of each resource of a pool. Its first reservation there is always allowed."""
