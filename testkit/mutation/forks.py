"""Runs tests that pytest has collected in a forked process. The collecting process itself never runs a test."""

import multiprocessing
import os
import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from itertools import zip_longest
from multiprocessing.connection import Connection
from typing import Final, NamedTuple

import pytest

_TIMES_SLOWER: Final = 5
_SPARE_CPU_SECONDS: Final = 3
_SPARE_SECONDS: Final = 8


class TestRun(NamedTuple):
    """How one test went. `failure` is empty if it passed."""

    test: pytest.Item
    failure: str
    cpu_seconds: float = 0
    seconds: float = 0


def run_forked(
    tests: Sequence[pytest.Item],
    around: Callable[[], AbstractContextManager[object]] = nullcontext,
    usual: Mapping[pytest.Item, TestRun] | None = None,
) -> Iterator[TestRun]:
    """Run tests in a child process, inside `around()`, and yield each result.

    A test that takes far more time than is `usual` for it fails, and is the last one.
    """
    receiver, sender = multiprocessing.Pipe(duplex=False)
    child = multiprocessing.get_context("fork").Process(target=_child, args=(tests, around, usual, sender))
    child.start()
    sender.close()
    try:
        for test in tests:
            limit = _SPARE_SECONDS + _TIMES_SLOWER * usual[test].seconds if usual else None
            if not receiver.poll(limit):
                yield TestRun(test, "it hangs")
                return
            try:
                yield TestRun(test, *receiver.recv())
            except EOFError:
                yield TestRun(test, "it has used up its CPU time, or crashed")
                return
        receiver.poll(None)  # `around` may still have something to save
    finally:
        with suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        child.kill()  # it may not have its own process group yet
        child.join()
        receiver.close()


class _Failures:
    """A pytest plugin that collects the failures of a test, and keeps pytest from printing its progress."""

    def __init__(self) -> None:
        self.texts: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.texts.append(report.longreprtext or "it failed")

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self) -> tuple[str, str, str]:
        return "", "", ""


def _child(
    tests: Sequence[pytest.Item],
    around: Callable[[], AbstractContextManager[object]],
    usual: Mapping[pytest.Item, TestRun] | None,
    sender: Connection,
) -> None:
    os.setpgid(0, 0)  # the programs that a test starts end with this process
    failures = _Failures()
    with around():
        for test, following in zip_longest(tests, tests[1:]):
            if not test.config.pluginmanager.is_registered(failures):
                test.config.pluginmanager.register(failures)
            if usual:
                # This timer counts CPU time, so a busy machine does not set it off. Its signal ends the process.
                signal.setitimer(signal.ITIMER_PROF, _SPARE_CPU_SECONDS + _TIMES_SLOWER * usual[test].cpu_seconds)
            cpu_began = time.process_time()
            began = time.monotonic()
            test.ihook.pytest_runtest_protocol(item=test, nextitem=following)
            sender.send(("\n".join(failures.texts), time.process_time() - cpu_began, time.monotonic() - began))
            failures.texts.clear()
    sender.send(None)
