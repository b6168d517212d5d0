"""Splits the cases of a long test between `make test` and `make test-all`."""

from collections.abc import Iterable

import pytest

_PARAM = type(pytest.param())


def sampled(cases: Iterable[object], fast: int = 1) -> list[object]:
    """Return the cases as parameters, with all but the first `fast` marked `slow`."""
    params = [_as_param(case) for case in cases]
    return [*params[:fast], *(each._replace(marks=[*each.marks, pytest.mark.slow]) for each in params[fast:])]


def _as_param(case):
    if isinstance(case, _PARAM):
        return case
    return pytest.param(*case) if isinstance(case, tuple) else pytest.param(case)
