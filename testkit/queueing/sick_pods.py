"""A Runtime Pod whose Runs fail, beside a healthy one that is full."""

from itertools import count

from berth_server.config.file import Config
from berth_server.state.pauses import Pauses
from testkit.builders import (
    RUN_POOL,
    run,
    runtime_pod,
)
from testkit.harness import Harness

ON = Config()
OFF = Config(pause_failing_pods=False)
SICK = runtime_pod("sick", capacity={"runs": 4, "gpu": 1})
WELL = runtime_pod("well", capacity={"runs": 1})
BUSY = run("busy", on=WELL)
ENDS = {
    "F": {"phase": "Failed"},
    "T": {"phase": "Timeout"},
    "R": {"phase": "Running", "attempt": 2},
    "U": {"phase": "Running"},
    "S": {"phase": "Succeeded"},
    "C": {"phase": "Cancelled"},
}
NUMBERS = count()


async def end_runs(harness, pod, ends, **spec):
    for end in ends:
        name = f"ended{next(NUMBERS)}"
        harness.put(run(name, on=pod, phase="Scheduled", **spec))
        if end != "D":  # deleted unclaimed
            await harness.set_status("Run", name, **ENDS[end])
        await harness.delete("Run", name)
    harness.pump()


def paused(harness):
    return [uid.removeprefix("ns/") for uid in harness.service.state.indexes.get(Pauses).of(RUN_POOL)]


async def with_sick_pod(*objects, **options):
    harness = await Harness(SICK, WELL, *objects, config=ON, **options).start()
    await end_runs(harness, WELL, "S")
    await end_runs(harness, SICK, "F" * 10)
    await harness.drive()
    return harness
