"""Runs `berth-server drive` and sends it SIGKILL when the answer to its n-th Plan, Reserve or Bind arrives.

A signal from outside would nearly always find a driver that is idle or still starting.

    python -m testkit.e2e.doomed_driver plan|reserve|bind N berth-server drive ...
"""

import itertools
import runpy
import signal
import sys
from typing import Any

from berth_server.rpc.remote import RemotePlacing


def die_after(verb: str, calls: int) -> None:
    """Kill this process when that many calls of `verb` have been answered, before the driver sees the last answer."""
    call, answered = getattr(RemotePlacing, verb), itertools.count(1)

    async def counted(placing: RemotePlacing, question: Any) -> Any:
        answer = await call(placing, question)
        if next(answered) == calls:
            signal.raise_signal(signal.SIGKILL)
        return answer

    setattr(RemotePlacing, verb, counted)


if __name__ == "__main__":
    die_after(sys.argv[1], int(sys.argv[2]))
    sys.argv = sys.argv[3:]
    runpy.run_path(sys.argv[0], run_name="__main__")
