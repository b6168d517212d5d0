"""The set of background tasks."""

import asyncio
from contextvars import ContextVar

from berth_server.objects.tasks import Tasks

TRACE = ContextVar("trace", default="none")


async def test_drain_waits_for_tasks_that_start_meanwhile():
    ended = []
    tasks = Tasks(finished=lambda task: ended.append(task.get_name()))

    async def first():
        tasks.start(asyncio.sleep(0), "second")

    tasks.start(first(), "first")
    await tasks.drain()
    assert (ended, len(tasks)) == (["first", "second"], 0)


async def test_cancelled_tasks_are_forgotten():
    tasks = Tasks()
    task = asyncio.create_task(asyncio.Event().wait())
    tasks.add(task)
    tasks.cancel()
    await tasks.drain()
    assert (task.cancelled(), len(tasks)) == (True, 0)


async def test_started_work_does_not_join_the_trace_of_the_caller():
    tasks, seen = Tasks(), []

    async def read_trace():
        seen.append(TRACE.get())

    TRACE.set("call")
    tasks.start(read_trace(), "reader")
    await tasks.drain()
    assert seen == ["none"]
