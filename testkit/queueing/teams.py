"""A pool of four slots that teams share, and the steps with which tests drive it."""

from types import SimpleNamespace

from berth_server.config.file import QueueConfig
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from testkit.groups.group_objects import FOLLOWED, room
from testkit.harness import Harness
from testkit.queueing.shares import BY_TEAM, priority_class, team_run

URGENT = priority_class("urgent", 1000)
POD = room(4)
RUNNING = [team_run(f"running-{number}", "a", on=POD) for number in range(4)]
HALF_OF_OTHERS = [team_run(f"running-{number}", team, on=POD) for number, team in enumerate("ccaa")]
SESSION = {"session": {}}
FUNCTION = {"function": {}}
ALWAYS_USED_UP = SimpleNamespace(is_used_up=lambda: True)
WITHOUT_SHARES = Kinds([run_kind()], FOLLOWED)
STANDING = QueueConfig(reserve_after=300)


async def driven(*objects, **options):
    harness = await Harness(URGENT, *objects, kinds=BY_TEAM, **options).start()
    await harness.drive()
    return harness


def scheduled(harness):
    return sorted(item.name for item in harness.service.state.items.values() if item.phase == "Scheduled")


async def free(harness, slots):
    for number in range(slots):
        await harness.delete("Run", f"running-{number}")
    await harness.drive()


async def checked_for(harness, seconds):
    for wait in (0, *[100] * (seconds // 100)):
        await harness.advance(wait)
        await harness.service.scheduler.standing.check(STANDING)
        await harness.drive()


def recipients(harness):
    return [standing.name for standing in harness.service.state.kept_places.standings]
