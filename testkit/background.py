"""Starts tasks that nobody awaits, and keeps their exceptions, which asyncio would only log."""

import asyncio
from collections.abc import Coroutine
from typing import Any, Final

_exceptions: Final[list[BaseException]] = []


def spawn(work: Coroutine[Any, Any, None], name: str | None = None) -> asyncio.Task[None]:
    """Start a task whose death fails the test."""
    task = asyncio.create_task(work, name=name)
    task.add_done_callback(_keep_exception)
    return task


def _keep_exception(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (exception := task.exception()):
        _exceptions.append(exception)


def raise_if_any_died() -> None:
    """A harness calls this whenever it has let tasks run, and tests/conftest.py after each test."""
    if _exceptions:
        first = _exceptions[0]
        _exceptions.clear()
        # No AssertionError, which a test of planted defects would take for its success.
        raise RuntimeError(f"a background task has died of {first!r}") from first
