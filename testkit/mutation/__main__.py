"""Draws mutants of packages at random. Prints each that the quick tests let pass, and the share that they kill."""

import argparse
import secrets
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import pytest
from coverage import Coverage

from testkit.mutation.drawing import draw, replacements_in
from testkit.mutation.forks import TestRun, run_forked
from testkit.mutation.trial import MutantTrials

# A mutant exists only in the memory of one process, so a test that starts the server as a program cannot notice it.
_QUICK: Final = "not (slow or costly or cluster or programs or e2e)"


class LineRecorder:
    """Records which test runs which line of some files. It is a pytest plugin, to learn when a test begins."""

    def __init__(self, files: Sequence[Path], folder: Path) -> None:
        included = [str(file.resolve()) for file in files]
        self.coverage = Coverage(data_file=folder / "lines", include=included, config_file=False)

    @contextmanager
    def recording(self, config: pytest.Config) -> Iterator[None]:
        config.pluginmanager.register(self)
        with self.coverage.collect():
            yield
        self.coverage.save()

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self.coverage.switch_context(nodeid)

    def tests_reaching(self, path: Path, lines: range) -> set[str]:
        by_line = self.coverage.get_data().contexts_by_lineno(str(path.resolve()))
        return {nodeid for line in lines for nodeid in by_line.get(line, ()) if nodeid}


class MutationRun:
    """A pytest plugin that takes the place of pytest's loop over the collected tests."""

    def __init__(self, options: argparse.Namespace, files: Sequence[Path], folder: Path) -> None:
        self._options = options
        self._files = files
        self._recorder = LineRecorder(files, folder)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            pytest.exit("the tests could not be collected, or there are none", returncode=1)
        usual = self._run_unmutated(session)
        self._recorder.coverage.load()
        self._try_mutants(usual)
        return True

    def _run_unmutated(self, session: pytest.Session) -> dict[pytest.Item, TestRun]:
        print(f"Running {len(session.items)} tests without a mutant, to see which lines each reaches.", flush=True)
        usual = {}
        for run in run_forked(session.items, lambda: self._recorder.recording(session.config)):
            usual[run.test] = run
            # Recording slows a test down, which one with a real clock may not bear.
            if run.failure and any(again.failure for again in run_forked([run.test])):
                pytest.exit(f"{run.test.nodeid} fails without a mutant:\n{run.failure}", returncode=1)
        if len(usual) < len(session.items):
            pytest.exit(f"{run.test.nodeid} has crashed without a mutant", returncode=1)
        return usual

    def _try_mutants(self, usual: dict[pytest.Item, TestRun]) -> None:
        options = self._options
        population = [replacement for file in self._files for replacement in replacements_in(file)]
        if not population:
            pytest.exit("these files have no function to mutate", returncode=1)
        count = min(options.count, len(population))
        print(f"\nDrawing {count} of {len(population)} mutants with SEED={options.seed}.\n", flush=True)
        tests = {test.nodeid: test for test in usual}
        trials = MutantTrials(usual, options.cpu_seconds)
        killed = 0
        for number, mutant in enumerate(draw(population, count, options.seed), start=1):
            reaching = [tests[nodeid] for nodeid in self._recorder.tests_reaching(mutant.path, mutant.lines)]
            verdict = trials.verdict(mutant, reaching)
            if verdict.killer:
                killed += 1
            else:
                print(f"Mutant {number} survived {verdict.tried} of the {verdict.reaching} tests that reach it:")
                print(mutant.diff(), flush=True)
        print(f"{killed} of {count} mutants killed ({killed / count:.1%}), with SEED={options.seed}.")


def main() -> int:
    """Return the exit status: 0 whatever the share is, unless the tests fail without a mutant."""
    parser = argparse.ArgumentParser(prog="python -m testkit.mutation", description=__doc__)
    parser.add_argument("packages", nargs="+", type=Path, metavar="PACKAGE", help="a folder or a file of the source")
    parser.add_argument("--count", type=int, default=200, help="how many mutants to draw (default: 200)")
    parser.add_argument("--seed", type=int, default=secrets.randbits(32), help="repeats a draw (default: a new one)")
    parser.add_argument("--tests", nargs="+", default=["tests"], help="folders or files of tests (default: all)")
    parser.add_argument("--cpu-seconds", type=float, default=10, help="the time for one mutant's tests (default: 10)")
    options = parser.parse_args()
    if options.count < 1:
        parser.error("--count must be at least 1")
    files = set()
    for package in options.packages:
        found = [package] if package.is_file() and package.suffix == ".py" else list(package.rglob("*.py"))
        if not found:
            parser.error(f"{package} has no Python file: name a folder such as server/berth_server/queue")
        files.update(found)
    with TemporaryDirectory() as folder:
        arguments = ["-qq", "--tb=line", "-p", "no:cacheprovider", f"--basetemp={folder}/tests", "-m", _QUICK]
        return pytest.main([*arguments, *options.tests], plugins=[MutationRun(options, sorted(files), Path(folder))])


if __name__ == "__main__":
    sys.exit(main())
