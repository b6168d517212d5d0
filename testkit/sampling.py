"""Splits the cases of a long test between `make test` and `make test-all`."""

from collections.abc import Iterable

import pytest


def sampled(cases: Iterable[object], fast: int = 1) -> list[object]:
    """Return the cases as parameters, with all but the first `fast` marked `slow`."""
    return [pytest.param(case, marks=[pytest.mark.slow] if at >= fast else []) for at, case in enumerate(cases)]
