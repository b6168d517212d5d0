"""Runs the histories of CI against each mutant, in a copy of the server, and prints which invariant kills it."""

import argparse
import re
import shutil
import sys
import textwrap
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from testkit.machine.process import CI_HISTORIES, ROOT, run_machine, span
from testkit.mutants.patches import PATCHES, PatchError, read

_VIOLATION: Final = re.compile(r"history (\d+): ([A-Z]+: .*)")
"""Matches invariant violations only. A mutant that merely crashes does not show that the invariants work."""


def machine_of(patch: Path) -> str:
    """Return the flag that selects the state machine for a mutant."""
    prefix = patch.stem.partition("-")[0]
    return f"--machine={prefix if prefix in ('preemption', 'claims', 'holds') else 'placement'}"


def attack(patch: Path) -> tuple[str, str]:
    """Return the number of the history that kills a mutant, or "" if none does, and a description of the result."""
    with TemporaryDirectory() as folder:
        server = shutil.copytree(ROOT / "server", Path(folder, "server"))
        try:
            mutant = read(patch)
            file = Path(folder, mutant.path)
            file.write_text(mutant.applied_to(file.read_text(encoding="utf-8")), encoding="utf-8")
        except (PatchError, FileNotFoundError) as error:
            return "", f"DOES NOT APPLY: {error}"
        ran = run_machine(machine_of(patch), span(CI_HISTORIES), server=server)
    if violation := _VIOLATION.match(ran.stdout):
        return violation[1], textwrap.shorten(violation[2], 80, placeholder=" ...")
    return "", f"CRASHED: {(ran.stdout or ran.stderr[-200:]).strip()}" if ran.returncode else "SURVIVED"


def main() -> int:
    """Return the exit status: 0 if every mutant is killed by a history that the unchanged server passes."""
    patches = {patch.stem: patch for patch in PATCHES}
    parser = argparse.ArgumentParser(prog="python -m testkit.mutants", description=__doc__)
    parser.add_argument("names", nargs="*", help="mutants to run (default: all)")
    names = parser.parse_args().names or list(patches)
    if unknown := [name for name in names if name not in patches]:
        parser.error(f"there is no testkit/mutants/{unknown[0]}.patch")
    print("| mutant | killed in history | by |\n|---|---|---|")
    killers = []
    for name in names:
        history, result = attack(patches[name])
        killers += [(machine_of(patches[name]), history)] if history else []
        print(f"| {name} | {history} | {result} |", flush=True)
    for machine in sorted({each for each, _ in killers}):
        if (control := run_machine(machine, *sorted({at for each, at in killers if each == machine}))).returncode:
            print(f"\nThe table proves nothing, because the unchanged server fails too: {control.stdout}")
            return 1
    print(f"\n{len(killers)} of {len(names)} mutants killed.")
    return int(len(killers) < len(names))


if __name__ == "__main__":
    sys.exit(main())
