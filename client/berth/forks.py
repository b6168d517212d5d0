"""Refuses to use gRPC in a forked child in which it would hang.

One thread delivers the results of all `grpc.aio` calls in a process. A child inherits gRPC's belief that the thread
runs, but not the thread. So even a new client would get no answer, and no timeout either.
"""

import os
import threading
from contextlib import suppress
from typing import Final

_FIX: Final = "start processes with spawn, and open a client in each"
_POLLER: Final = "(_poll_wrapper)"
"""How the name of that thread ends. gRPC has no public way to ask whether it runs."""
_processes_with_poller: Final[set[int]] = set()
"""The ancestors in which the thread ran at the fork, and possibly this process."""


def check_process(pid: int) -> None:
    """Raise RuntimeError unless this is the process `pid`, which has opened a client."""
    if pid != os.getpid():
        raise RuntimeError(f"the client was opened before fork(): {_FIX}")


def check_grpc_is_usable() -> None:
    """Raise RuntimeError if this process was forked from one that was using `grpc.aio`."""
    if _processes_with_poller - {os.getpid()}:
        raise RuntimeError(f"gRPC was in use before fork(), and cannot work in this process: {_FIX}")


def _note_poller() -> None:
    if any(thread.name.endswith(_POLLER) for thread in threading.enumerate()):
        _processes_with_poller.add(os.getpid())
    else:
        _processes_with_poller.discard(os.getpid())


def _note_poller_of_parent() -> None:
    """Catch up on a fork before this module was imported, as when only another library used gRPC in the parent.

    `threading` has no public record of the threads that a fork has cut off. Such a thread has started and is not
    alive, but still has the target that it would have dropped at its end.
    """
    with suppress(RuntimeError):  # another thread has changed the set
        for thread in list(getattr(threading, "_dangling", ())):
            has_stopped = thread.ident is not None and thread not in threading.enumerate()
            if thread.name.endswith(_POLLER) and has_stopped and hasattr(thread, "_target"):
                _processes_with_poller.add(os.getppid())


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(before=_note_poller)
    _note_poller_of_parent()
