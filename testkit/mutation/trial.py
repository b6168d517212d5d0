"""Tries a mutant against the tests that reach it, and decides whether one of them kills it."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

import pytest

from testkit.mutation.forks import TestRun, run_forked
from testkit.mutation.mutant import RandomMutant, functions_by_file

_HEAD_START: Final = 10
"""A near test goes before a far one unless it is this many times slower."""


class MutantVerdict(NamedTuple):
    """`killer` is None if the mutant has survived `tried` of the `reaching` tests that run its line."""

    killer: TestRun | None
    tried: int
    reaching: int


class MutantTrials:
    """Create this after the tests are collected, when most of the code that they test is imported."""

    def __init__(self, usual: Mapping[pytest.Item, TestRun], cpu_seconds: float) -> None:
        """`usual` has the run of each test without a mutant. A mutant survives once it has passed `cpu_seconds`."""
        self._usual = usual
        self._cpu_seconds = cpu_seconds
        self._functions = functions_by_file()
        self._killing_files = defaultdict(set)
        """By source file, the test files that have killed one of its mutants."""

    def verdict(self, mutant: RandomMutant, reaching: Collection[pytest.Item]) -> MutantVerdict:
        """Run the tests until one fails because of the mutant."""
        tests = self._likeliest_first(mutant, reaching)
        tried = 0
        spent = 0.0
        while tried < len(tests) and spent < self._cpu_seconds:
            with closing(self._run(mutant, tests[tried:])) as runs:
                for run in runs:
                    tried += 1
                    spent += run.cpu_seconds
                    if run.failure or spent >= self._cpu_seconds:
                        break
            if run.failure and self._is_confirmed(mutant, run.test):
                self._killing_files[mutant.path].add(run.test.path)
                return MutantVerdict(run, tried, len(tests))
        return MutantVerdict(None, tried, len(tests))

    def _is_confirmed(self, mutant: RandomMutant, test: pytest.Item) -> bool:
        """Whether the test alone passes without the mutant, and fails again with it. The machine may have been busy."""
        [without] = self._run(replace(mutant, mutated=mutant.original), [test])
        if without.failure:
            print(f"{test.nodeid} does not count: alone, it also fails without a mutant.", flush=True)
            return False
        [again] = self._run(mutant, [test])
        return bool(again.failure)

    def _run(self, mutant: RandomMutant, tests: Sequence[pytest.Item]) -> Iterator[TestRun]:
        return run_forked(tests, partial(self._planted, mutant), self._usual)

    @contextmanager
    def _planted(self, mutant: RandomMutant) -> Iterator[None]:
        filename = str(mutant.path.resolve())
        functions = self._functions[filename]
        if not functions:
            # The command line imports many modules only when a verb runs. A later import would read the original file.
            mutant.import_module()
            functions = functions_by_file()[filename]
        mutant.plant(functions)
        yield

    def _likeliest_first(self, mutant: RandomMutant, tests: Collection[pytest.Item]) -> list[pytest.Item]:
        """Prefer fast tests, near ones, and the first cases of many tables to all cases of one."""
        cases_seen = Counter()
        cost = {}
        for test in sorted(tests, key=lambda test: test.nodeid):
            table = test.nodeid.partition("[")[0]
            cases_seen[table] += 1
            cost[test] = self._usual[test].cpu_seconds * cases_seen[table]
            if mutant.path.parent.name in test.nodeid or test.path in self._killing_files[mutant.path]:
                cost[test] /= _HEAD_START
        return sorted(cost, key=cost.get)
