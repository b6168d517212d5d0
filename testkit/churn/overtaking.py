"""Runs berth-server, and notes each key that goes before a higher priority because the queue's allowance is spent.

That is the one exception to TURN, and a busy machine causes it often. Nothing in the cluster shows it, so without these
notes the churn could not tell it from a violation. `python -m testkit.churn.overtaking FILE PROGRAM ARGUMENTS...`
"""

import runpy
import sys
from math import inf
from pathlib import Path
from unittest.mock import patch

from berth_server.queue.key import QueueKey
from berth_server.queue.precedence import Precedence

_above = Precedence.above


def noting_in(file: Path):
    """Return a context in which the UIDs of such keys are appended to a file. The queue decides as it always does."""

    def above(self: Precedence, key: QueueKey, now: float) -> str | None:
        higher = _above(self, key, now)
        # After an endless time the allowance is full again.
        if higher is None and _above(self, key, inf) is not None:
            with file.open("a") as notes:
                notes.write(f"{key.uid}\n")
        return higher

    return patch.object(Precedence, "above", above)


if __name__ == "__main__":
    with noting_in(Path(sys.argv[1])):
        del sys.argv[:2]
        runpy.run_path(sys.argv[0], run_name="__main__")
