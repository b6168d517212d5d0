"""Runs top-level tests, each as a process with an etcd of its own."""

import os
import re
import shutil
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from testkit.cluster.binaries import Binaries
from testkit.cluster.integration.expectations import Expectations
from testkit.cluster.integration.program import Program
from testkit.cluster.integration.results import Finished, parse
from testkit.cluster.processes import Cluster, Process
from testkit.e2e.process import COMMAND

TEST_SECONDS: Final = 3600
"""After this, Go ends a top-level test and prints its goroutines. `dra/all` takes 20 minutes on a busy machine."""
_PARALLEL_SUBTESTS: Final = 12
"""Only the tests of devices run their subtests at once, and those mostly wait."""


class Selected(NamedTuple):
    """A top-level test. `subtests` selects some of its subtests, as the flag -run of `go test` does."""

    test: str
    subtests: str = ""


def select(tests: Iterable[str], only: str) -> list[Selected]:
    """Return the tests that the words of `only` name, or all. Raises ValueError if a word names none.

    A word is a package, or a pattern of `go test -run` with an optional `PACKAGE:` before it.
    """
    tests = list(tests)
    packages = {test.partition(":")[0] for test in tests}
    selected: dict[str, Selected] = {}
    for word in only.split() or sorted(packages):
        package, _, pattern = word.partition(":")
        if package not in packages:
            package = ""
            pattern = word
        function, _, subtests = pattern.partition("/")
        named = [test for test in tests if _is_named(test, package, function)]
        if not named:
            raise ValueError(f"{word} names no test that is run; the packages are {', '.join(sorted(packages))}")
        for test in named:
            if selected.setdefault(test, Selected(test, subtests)).subtests != subtests:
                raise ValueError(f"two words name {test}: join their subtests, as in TestName/(first|second)")
    return list(selected.values())


def _is_named(test: str, package: str, function: str) -> bool:
    own_package, _, own_function = test.partition(":")
    try:
        return package in ("", own_package) and re.search(function, own_function) is not None
    except re.error as error:
        raise ValueError(f"{function} is not a regular expression: {error}") from None


class Runner:
    """Runs tests with the berth-server of this environment, or in the control with kube-scheduler."""

    def __init__(
        self, program: Program, binaries: Binaries, expectations: Expectations, logs: Path, *, control: bool = False
    ) -> None:
        self._program = program
        self._binaries = binaries
        self._expectations = expectations
        self._logs = logs
        self._control = control

    def run_all(self, selection: Iterable[Selected], jobs: int) -> Iterator[Finished]:
        """Run `jobs` top-level tests at a time, and yield each when it ends."""
        pool = ThreadPoolExecutor(jobs)
        try:
            for future in as_completed([pool.submit(self.run, selected) for selected in selection]):
                yield future.result()
        finally:
            pool.shutdown(cancel_futures=True)  # after Ctrl-C, which also ends the running tests

    def run(self, selected: Selected) -> Finished:
        folder = self._logs / selected.test.replace(":", "/")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        with TemporaryDirectory(prefix="berth-integration-") as scratch:
            cluster = Cluster(self._binaries, Path(scratch))
            process = Process(self._command(selected, folder), folder / "output", self._environment(cluster))
            try:
                cluster.start_etcd()  # each test starts its API servers inside its own process
                process.start()
                exit_code = process.wait(TEST_SECONDS + 60)
            finally:
                process.kill()
                cluster.stop()
        output = process.log.read_text(errors="replace")
        return parse(selected.test, output, exit_code, selected.subtests)._replace(log=process.log)

    def _command(self, selected: Selected, folder: Path) -> list[str]:
        return [
            str(self._program.path),
            f"-berth={'' if self._control else COMMAND}",
            f"-logs={folder}",
            f"-not-run={self._expectations.subtests_not_run(selected.test)}",
            f"-test.run=./{selected.subtests}",
            f"-test.timeout={TEST_SECONDS}s",
            f"-test.parallel={_PARALLEL_SUBTESTS}",
            "-test.v",
            selected.test,
        ]

    def _environment(self, cluster: Cluster) -> dict[str, str]:
        own = {
            "KUBE_INTEGRATION_ETCD_URL": cluster.etcd_url,
            "KTESTING_VERBOSITY": "0",
            "TMPDIR": str(cluster.folder),
            "GOGC": "300",
        }
        return os.environ | self._program.provide_certificates(cluster.folder) | own
