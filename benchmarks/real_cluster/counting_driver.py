"""`berth-server` with a counter of the driver's round trips. On SIGUSR1 it adds the count to its log.

It imports little else, because its memory is measured.
"""

import asyncio
import signal
from typing import Any, Final
from unittest import mock

from berth_server.__main__ import main
from testkit.rpc.round_trips import CountingPlacing

LABEL: Final = "round trips: "


def _new_placing(*arguments: Any, **options: Any) -> CountingPlacing:
    placing = CountingPlacing(*arguments, **options)

    def report() -> None:
        print(f"{LABEL}{placing.round_trips}", flush=True)

    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, report)
    return placing


if __name__ == "__main__":
    with mock.patch("berth_server.app.drive.RemotePlacing", _new_placing):
        main()
