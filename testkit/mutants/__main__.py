"""Runs the histories of CI, or unit tests, against each mutant in a copy of the server, and prints what kills it."""

import argparse
import re
import shutil
import sys
import textwrap
from collections import defaultdict
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from testkit.machine.process import CI_HISTORIES, ROOT, run_machine, run_module, span
from testkit.mutants.patches import PATCHES, PatchError, read

_VIOLATION: Final = re.compile(r"history (\d+): ([A-Z]+: .*)")
"""Matches invariant violations only. A mutant that merely crashes does not show that the invariants work."""
_FAILED_ASSERTION: Final = re.compile(
    r"^FAILED (\S+::\w+).*? - ((?:AssertionError|assert|Failed: DID NOT).*)", re.MULTILINE
)
_PYTEST: Final = ("pytest", "-x", "-vv", "--tb=no", "-p", "no:cacheprovider", "-m", "not slow")
_TESTS: Final = {
    "deposed": "tests/unit/app/test_deposed_leader.py",
    "forecasts": "tests/unit/inspection/simulate/test_forecasts.py",
    "forwarding": "tests/unit/rpc/test_forwarding.py",
    "reports": "tests/unit/inspection/reports",
    "victims": "tests/unit/placement/preemption",
    "waves": "tests/unit/placement/context",
}
"""By the prefix of a mutant, the tests of the code that no state machine checks."""


def tests_of(patch: Path) -> str:
    """Return the tests that must kill a mutant, or "" if a state machine must."""
    return _TESTS.get(patch.stem.partition("-")[0], "")


def machine_of(patch: Path) -> str:
    """Return the flag that selects the state machine for a mutant."""
    prefix = patch.stem.partition("-")[0]
    return f"--machine={prefix if prefix in ('preemption', 'claims', 'holds', 'callers') else 'placement'}"


def attack(patch: Path) -> tuple[str, str]:
    """Return the history or the test that kills a mutant, or "" if none does, and a description of the result."""
    with TemporaryDirectory() as folder:
        server = shutil.copytree(ROOT / "server", Path(folder, "server"))
        try:
            mutant = read(patch)
            file = Path(folder, mutant.path)
            file.write_text(mutant.applied_to(file.read_text(encoding="utf-8")), encoding="utf-8")
        except (PatchError, FileNotFoundError) as error:
            return "", f"DOES NOT APPLY: {error}"
        if tests := tests_of(patch):
            ran = run_module(*_PYTEST, tests, server=server)
            violation = _FAILED_ASSERTION.search(ran.stdout)
        else:
            ran = run_machine(machine_of(patch), span(CI_HISTORIES), server=server)
            violation = _VIOLATION.match(ran.stdout)
    if violation:
        return violation[1], textwrap.shorten(violation[2], 80, placeholder=" ...")
    return "", f"CRASHED: {(ran.stdout or ran.stderr)[-500:].strip()}" if ran.returncode else "SURVIVED"


def main() -> int:
    """Return the exit status: 0 if every mutant is killed by a history or test that the unchanged server passes."""
    patches = {patch.stem: patch for patch in PATCHES}
    parser = argparse.ArgumentParser(prog="python -m testkit.mutants", description=__doc__)
    parser.add_argument("names", nargs="*", help="mutants to run (default: all)")
    names = parser.parse_args().names or list(patches)
    if unknown := [name for name in names if name not in patches]:
        parser.error(f"there is no testkit/mutants/{unknown[0]}.patch")
    print("| mutant | killed in | by |\n|---|---|---|")
    killers = defaultdict(list)
    for name in names:
        patch = patches[name]
        killer, result = attack(patch)
        if killer:
            command = _PYTEST if tests_of(patch) else ("testkit.machine", machine_of(patch))
            killers[command].append(killer)
        print(f"| {name} | {killer} | {result} |", flush=True)
    for command, cases in killers.items():
        if (control := run_module(*command, *sorted(set(cases)))).returncode:
            print(f"\nThe table proves nothing, because the unchanged server fails too: {control.stdout}")
            return 1
    killed = sum(map(len, killers.values()))
    print(f"\n{killed} of {len(names)} mutants killed.")
    return int(killed < len(names))


if __name__ == "__main__":
    sys.exit(main())
