"""Runs histories of the state machine and prints a report, or the steps that lead to a violation."""

import argparse
import gc
import os
import sys
import time
import traceback
from typing import Final

from testkit.machine import histories
from testkit.machine.callers.machine import CallersMachine
from testkit.machine.claims.machine import ClaimsMachine
from testkit.machine.declared import DeclaredMachine
from testkit.machine.holds.machine import HoldsMachine
from testkit.machine.machine import PlacementMachine
from testkit.machine.preemption.machine import PreemptionMachine
from testkit.machine.process import HASH_SEED

MACHINES: Final = {
    "placement": PlacementMachine,
    "preemption": PreemptionMachine,
    "claims": ClaimsMachine,
    "declared": DeclaredMachine,
    "holds": HoldsMachine,
    "callers": CallersMachine,
}
BATCH: Final = 250
"""Histories per Hypothesis run. Limited because Hypothesis keeps every example in memory."""


def numbers(text: str) -> range:
    """Parse `7` or `0-1999`."""
    first, _, last = text.partition("-")
    found = range(int(first), int(last or first) + 1)
    if not found:
        raise argparse.ArgumentTypeError(f"{text} is empty: give the lower number first")
    return found


def main() -> int:
    """Return the exit status: 1 if an invariant was violated or the server raised."""
    parser = argparse.ArgumentParser(prog="python -m testkit.machine", description=__doc__)
    parser.add_argument("histories", nargs="+", type=numbers, help="numbers and ranges, such as 7 or 0-1999")
    parser.add_argument("--machine", choices=MACHINES, default="placement", help="what the histories exercise")
    parser.add_argument("--shrink", action="store_true", help="shorten a history that fails (up to five minutes)")
    parser.add_argument("--keep-going", action="store_true", help="go on after a history that fails")
    given = parser.parse_args()
    # With the default settings, garbage collection takes a tenth of the time and frees little.
    gc.freeze()
    gc.set_threshold(20_000)
    left, failed = [number for some in given.histories for number in some], 0
    while left:
        batch = left[:BATCH]
        try:
            histories.run(batch, shrink=given.shrink, machine=MACHINES[given.machine])
        except Exception as violation:  # noqa: BLE001 -- whatever the server raises is a finding
            batch = batch[: max(len(batch) - len(histories.NumberedChoices.upcoming), 1)]
            print_violation(given.machine, batch[-1], violation)
            failed += 1
            if not given.keep_going:
                return 1
        del left[: len(batch)]
        if left:
            print(f"{len(left):,} histories left", file=sys.stderr)
    print_report(failed)
    return min(failed, 1)


def print_violation(machine: str, number: int, violation: Exception) -> None:
    """Print the traceback and the steps to stderr, and one line to stdout."""
    lines = "".join(traceback.format_exception(violation)).splitlines()
    print(*(line for line in lines if "state.is_safe()" not in line), sep="\n", file=sys.stderr)
    print(f"To repeat and shorten it: python -m testkit.machine --machine {machine} {number} --shrink", file=sys.stderr)
    print(f"history {number}: {violation if isinstance(violation, AssertionError) else repr(violation)}", flush=True)


def print_report(failed: int) -> None:
    """Print what happened in all histories, as Markdown."""
    counts = PlacementMachine.coverage.copy()
    size = f"{counts.pop('steps'):,} steps in {counts.pop('histories'):,} histories"
    print(f"{size}, {time.process_time():,.0f} s of CPU: {f'{failed} failed' if failed else 'no violation'}.\n")
    print("| event | times |\n|---|---|")
    for event, times in sorted(counts.items(), key=lambda each: (" ended" in each[0], each[0])):
        print(f"| {event} | {times:,} |")


if __name__ == "__main__":
    if sys.flags.hash_randomization:
        # The server iterates over sets of strings, so a history repeats only with the same hash seed.
        os.execve(sys.executable, sys.orig_argv, os.environ | HASH_SEED)  # noqa: S606 -- this program again
    sys.exit(main())
