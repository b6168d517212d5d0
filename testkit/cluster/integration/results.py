"""Reads the output of one top-level test, as Go prints it with -test.v."""

import re
from collections import defaultdict
from pathlib import Path
from typing import Final, NamedTuple

PASS: Final = "PASS"  # noqa: S105
FAIL: Final = "FAIL"
SKIP: Final = "SKIP"
_SWITCH: Final = re.compile(r"=== (?:RUN|NAME|CONT) +(\S+)")
"""The lines that follow belong to this test."""
_OUTCOME: Final = re.compile(r" *--- (PASS|FAIL|SKIP): (\S+) \(")
_MESSAGE: Final = re.compile(r" {4}\S+\.go:\d+: .*(?:\n {8}.*)*")
"""What a test has logged. Go indents the further lines of a message."""
_NOISE: Final = re.compile(r" +\S+ [IEW]\d{4} ")
"""The API server and the controllers also log through the test, with the header of klog."""
_SCHEDULER_LOG: Final = re.compile(r" {4}process\.go:.* the scheduler's log: (.*)")
"""`go/swap` logs this when it starts a scheduler."""
_ENTRY: Final = re.compile(f"^(?:{_MESSAGE.pattern}|.*)", re.MULTILINE)


class Result(NamedTuple):
    """The outcome of a test, and what it has logged. `scheduler_log` is empty if no scheduler was started for it."""

    name: str
    outcome: str
    messages: tuple[str, ...] = ()
    scheduler_log: str = ""


class Finished(NamedTuple):
    """One process of a top-level test.

    `results` has the tests without subtests, and any test that failed although none of its subtests did. `crash` says
    why some tests may not have run. `is_whole` is False if only some subtests were selected.
    """

    test: str
    results: list[Result]
    crash: str = ""
    is_whole: bool = True
    log: Path | None = None


def parse(test: str, output: str, exit_code: int | None, subtests: str = "") -> Finished:
    """Read the output of a top-level test.

    `exit_code` is None if the process had to be killed. `subtests` is the pattern that has selected some subtests.
    """
    package = test.partition(":")[0]
    messages: dict[str, list[str]] = defaultdict(list)
    outcomes: dict[str, str] = {}
    logs: dict[str, str] = {}
    logs_at_last_message: dict[str, str] = {}
    current = test
    for entry in _ENTRY.findall(output):
        if found := _SWITCH.match(entry):
            current = f"{package}:{found[1]}"
        elif found := _OUTCOME.match(entry):
            outcomes[f"{package}:{found[2]}"] = found[1]
        elif found := _SCHEDULER_LOG.match(entry):
            logs[current] = found[1]
        elif _MESSAGE.match(entry) and not _NOISE.match(entry):
            messages[current].append(" ".join(entry.split()))
            # The tests of devices share a scheduler, which their parent restarts. A failure belongs to the current one.
            logs_at_last_message[current] = _log_of(current, logs)
    results = [
        Result(name, outcome, tuple(messages[name]), logs_at_last_message.get(name) or _log_of(name, logs))
        for name, outcome in outcomes.items()
        if _counts(name, outcomes)
    ]
    crash = _crash(outcomes.get(test), output, exit_code)
    if subtests:
        # A test passes without having checked anything if the pattern selects none of its subtests.
        results = [each for each in results if each.outcome != PASS or _depth(each.name) > subtests.count("/")]
        if not results and not crash:
            crash = f"no subtest matches {subtests}"
    return Finished(test, results, crash, is_whole=not subtests)


def _log_of(name: str, logs: dict[str, str]) -> str:
    """Return the log of the test's own scheduler, or else of the one that a test above it has started."""
    while name and name not in logs:
        name = name.rpartition("/")[0]
    return logs.get(name, "")


def _depth(name: str) -> int:
    return name.partition(":")[2].count("/")


def _counts(name: str, outcomes: dict[str, str]) -> bool:
    below = [outcome for other, outcome in outcomes.items() if other.startswith(f"{name}/")]
    return not below or (outcomes[name] == FAIL and FAIL not in below)


def _crash(outcome: str | None, output: str, exit_code: int | None) -> str:
    if exit_code is None:
        return "it did not end in time"
    if outcome is not None and exit_code == (1 if outcome == FAIL else 0):
        return ""
    # Go also reports a panic as the failure of the running test, but then exits with 2.
    panic = re.search(r"^(panic|fatal error): .*", output, re.MULTILINE)
    return panic[0] if panic else f"it ended early, with the exit code {exit_code}"
