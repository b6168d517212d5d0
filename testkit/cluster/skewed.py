"""Runs a Python program with a wall clock that SIGUSR1 steps an hour ahead and SIGUSR2 an hour back.

`python -m testkit.cluster.skewed PROGRAM ARGUMENTS...`. The monotonic clocks are left alone, as NTP leaves them.
"""

import runpy
import signal
import sys
import time
from typing import Final

import time_machine

HOUR: Final = 3600

if __name__ == "__main__":
    with time_machine.travel(time.time()) as traveller:
        time.time()  # the faked clock starts to tick when it is first read
        signal.signal(signal.SIGUSR1, lambda *_: traveller.shift(HOUR))
        signal.signal(signal.SIGUSR2, lambda *_: traveller.shift(-HOUR))
        del sys.argv[0]
        runpy.run_path(sys.argv[0], run_name="__main__")
