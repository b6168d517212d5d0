"""Compares the results of a run with `expectations.toml`."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from testkit.cluster.integration.expectations import Expectations, Pattern
from testkit.cluster.integration.results import FAIL, PASS, SKIP, Finished, Result

_LAST_MESSAGES: Final = 8
_MESSAGE_LENGTH: Final = 400


class Report:
    """The counts and the problems of a run. A run succeeds if it has no problem.

    `all_tests` are the top-level tests that Kubernetes has. In the control, no test is expected to fail.
    """

    def __init__(
        self, expectations: Expectations, all_tests: Sequence[str], finished: Sequence[Finished], *, control: bool
    ) -> None:
        self._expectations = expectations
        self._all_tests = all_tests
        self._finished = finished
        self._not_run = expectations.not_run_patterns()
        self._failures = [] if control else expectations.failure_patterns()
        self._results = [result for each in finished for result in each.results]
        self._complete = {each.test for each in finished if each.is_whole and not each.crash}
        self.counted = [result for result in self._results if result.outcome != SKIP]

    def problems(self) -> list[str]:
        found = []
        for each in self._finished:
            if each.crash:
                found.append(f"{each.test} did not run to its end: {each.crash}\n    see {each.log}")
            found += self._unexpected_results(each)
        found += self._stale_entries()
        if not self.counted:
            found.append("no test ran")
        elif self._has_completed(self._all_tests) and len(self.counted) != self._expectations.total:
            # A test that fails in its set-up, after an expected failure, would hide its remaining subtests.
            found.append(f"{len(self.counted)} tests ran, but expectations.toml has total = {self._expectations.total}")
        return found

    def table(self) -> str:
        """Return how many tests of each package ran and passed."""
        ran = Counter(result.name.partition(":")[0] for result in self.counted)
        passed = Counter(result.name.partition(":")[0] for result in self.counted if result.outcome == PASS)
        rows = [f"{passed[package]:>4} of {count:>3} pass in {package}" for package, count in sorted(ran.items())]
        return "\n".join([*rows, f"{passed.total():>4} of {ran.total():>3} pass"])

    def _unexpected_results(self, finished: Finished) -> Iterator[str]:
        for result in finished.results:
            if problem := self._problem_of(result):
                yield f"{result.name} {problem}{_details(result, finished)}"

    def _problem_of(self, result: Result) -> str:
        is_listed_as_not_run = any(pattern.matches(result.name) for pattern in self._not_run)
        should_fail = any(pattern.matches(result.name) for pattern in self._failures)
        if result.outcome == SKIP:
            return "" if is_listed_as_not_run else "skipped itself, but is not listed"
        if is_listed_as_not_run:
            return "ran, but is listed as not run"
        if result.outcome == FAIL:
            return "" if should_fail else "failed"
        if not result.scheduler_log:
            return "passed without a running scheduler, so it proves nothing"
        if should_fail and not self._expectations.may_pass(result.name):
            return "passed, but is listed as a failure"
        return ""

    def _stale_entries(self) -> Iterator[str]:
        for pattern in self._not_run:
            if pattern.subtests:
                is_stale = self._has_seen_all_of(pattern) and not self._count(pattern, self._results)
            else:
                is_stale = not any(pattern.reaches(test) for test in self._all_tests)
            if is_stale:
                yield f"{pattern.text} is listed as not run, but matches no test"
        for pattern in self._failures:
            count = self._count(pattern, self.counted)
            # One entry for each failure keeps the count in the manual exact.
            if count > 1 or (count == 0 and self._has_seen_all_of(pattern)):
                yield f"{pattern.text} is listed as one failure, but matches {count} tests"

    def _has_seen_all_of(self, pattern: Pattern) -> bool:
        return self._has_completed([test for test in self._all_tests if pattern.reaches(test)])

    def _has_completed(self, tests: Sequence[str]) -> bool:
        return all(test in self._complete for test in tests if self._expectations.runs(test))

    @staticmethod
    def _count(pattern: Pattern, results: Sequence[Result]) -> int:
        return sum(pattern.matches(result.name) for result in results)


def _details(result: Result, finished: Finished) -> str:
    if result.outcome != FAIL:
        return ""
    messages = [message[:_MESSAGE_LENGTH] for message in result.messages[-_LAST_MESSAGES:]]
    logs = [f"see {log}" for log in (finished.log, result.scheduler_log) if log]
    return "".join(f"\n    {line}" for line in [*messages, *logs])
