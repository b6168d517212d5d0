"""Runs Kubernetes' integration tests of its scheduler with Berth as the scheduler, and builds them if need be."""

import argparse
import os
import sys
import time
from collections import Counter
from pathlib import Path

from testkit.cluster import binaries
from testkit.cluster.integration.expectations import load
from testkit.cluster.integration.program import Program
from testkit.cluster.integration.report import Report
from testkit.cluster.integration.results import FAIL, PASS
from testkit.cluster.integration.runner import Runner, select
from testkit.programs.cache import UnavailableError


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m testkit.cluster.integration", description=__doc__)
    parser.add_argument("only", nargs="*", help="a package, or a pattern of go test -run, such as TestName/subtest")
    parser.add_argument("--control", action="store_true", help="run kube-scheduler, with which every test must pass")
    parser.add_argument("--jobs", type=int, default=(os.cpu_count() or 1) + 1, help="top-level tests at a time")
    parser.add_argument("--logs", type=Path, default=Path("build/integration"), help="the folder for the logs")
    parser.add_argument("--build", action="store_true", help="only build the tests")
    return parser.parse_args()


def main(arguments: argparse.Namespace) -> int:
    """Return the exit code."""
    expectations = load()
    program = Program(expectations)
    program.build()
    if arguments.build:
        print(program.folder)
        return 0

    selection = select(filter(expectations.runs, program.tests()), " ".join(arguments.only))
    runner = Runner(program, binaries.obtain(), expectations, arguments.logs.resolve(), control=arguments.control)
    started = time.monotonic()
    finished = []
    for each in runner.run_all(selection, arguments.jobs):
        finished.append(each)
        outcomes = Counter(result.outcome for result in each.results)
        progress = f"[{len(finished)}/{len(selection)}, {time.monotonic() - started:.0f} s]"
        print(f"{progress} {each.test}: {outcomes[PASS]} passed, {outcomes[FAIL]} failed", flush=True)

    report = Report(expectations, program.tests(), finished, control=arguments.control)
    problems = report.problems()
    verdict = f"problems: {len(problems)}" if problems else "as expectations.toml says"
    print("", *problems, report.table(), verdict, sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    try:
        sys.exit(main(_arguments()))
    except (UnavailableError, ValueError) as error:
        sys.exit(str(error))
