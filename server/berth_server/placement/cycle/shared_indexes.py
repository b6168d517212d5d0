"""Builds the indexes that items share before a replica leads, so that no item waits for them.

An index is otherwise built by the first item that needs it. With 150,000 Pods, counting the volumes of every Node takes
over a second, and the first Pod with a volume would hold up the whole queue for that long. A replica that only
reads builds none in advance, because it may never need one.
"""

from functools import partial
from typing import Final

from berth_server.objects.clock import sleep
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader

REFRESH_SECONDS: Final = 60.0


async def build_shared_indexes(reader: Reader) -> None:
    """Build the indexes of each kind that has a scheduler name, in short steps."""
    pause = ShortSteps(reader.clock)
    for kind in reader.kinds:
        # A view is taken for an item. Any item will do, because these indexes cover the whole pool.
        sample = next((item for item in reader.state.items.values() if item.kind == kind.name), None)
        if sample is None or not kind.schedulers:
            continue
        for plugin in reader.profile_of(sample).warming:  # the plugins that fill caches ahead of a cycle
            for _ in plugin.build_all_indexes(partial(reader.state.view, sample)):
                await pause()


async def refresh_on_standby(reader: Reader) -> None:
    """Keep the indexes current while this replica does not lead. Runs until it is cancelled.

    A change only marks its Node, which the next Pod with a volume counts again. A standby places no Pod, so after a day
    nearly every Node would be marked, and the first Pod after a failover would count them all.
    """
    while True:
        await sleep(reader.clock, REFRESH_SECONDS)
        if not reader.replica.leader:
            await build_shared_indexes(reader)
