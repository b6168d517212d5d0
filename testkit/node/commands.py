"""Runs commands as a user would type them, and waits for their effects, without blocking the event loop."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from berth_server.api.ports import KubeError

PATIENCE: Final = 300
"""Seconds after which waiting has failed. Generous, because the node shares the machine with other tests."""
T = TypeVar("T")
WAIT: Final = f"--wait --timeout {PATIENCE}s"


async def sh(script: str, *, want_code: int = 0) -> str:
    """Run a script in bash, which stops at the first failure; return stdout and stderr, stripped."""
    process = await asyncio.create_subprocess_exec(
        *("bash", "-euo", "pipefail", "-c", script),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output = (await process.communicate())[0].decode().strip()
    assert process.returncode == want_code, f"{script}\nexited with {process.returncode}:\n{output}"
    return output


async def eventually(check: Callable[[], Awaitable[T]]) -> T:
    """Repeat a check until its assertions hold, and return its result. Raises its last failure after PATIENCE."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + PATIENCE
    while True:
        try:
            return await check()
        except (AssertionError, KubeError):  # a busy API server may not answer in time
            if clock() > deadline:
                raise
        await asyncio.sleep(0.5)


async def until_prints(script: str, text: str) -> str:
    """Repeat a script until it succeeds and its output has the text; return that output."""

    async def check() -> str:
        output = await sh(script)
        assert text in output, f"{script}\ndid not print {text!r}:\n{output}"
        return output

    return await eventually(check)
