"""A background task of the test kit that dies fails its test."""

import pytest

from testkit.harness import Harness


async def die():
    raise KeyError("podgroups")


@pytest.mark.parametrize("wait", [Harness.rest, lambda harness: harness.advance(1)], ids=["rest", "advance"])
async def test_the_harness_raises_what_its_task_has_died_of(wait):
    harness = await Harness().start()
    harness.run_in_background(die())
    with pytest.raises(RuntimeError, match="podgroups"):
        await wait(harness)


async def test_a_killed_task_fails_nothing():
    harness = await Harness().start()
    harness.run_in_background(harness.clock.sleep(60))
    await harness.rest()
    harness.kill()
    await harness.rest()
    assert all(task.cancelled() for task in harness._background)
