"""Judges a figure by its entry in a file of limits, such as `benchmarks/limits.yaml`.

A broken *limit* is a regression, and fails the run. A *goal* is a stricter bound that Berth does not meet yet. The
verdict shows the goal, but a missed goal fails nothing.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import yaml

Entry = Mapping[str, Any]


class Verdict(NamedTuple):
    """Whether a figure is within its limit, and the text that says so."""

    holds: bool
    text: str


def read_entries(path: Path) -> dict[str, Entry]:
    """Return the entries of a file by the names of their figures."""
    return {entry["name"]: entry for entry in yaml.safe_load(path.read_text())}


def judge(entry: Entry, figures: Mapping[str, float]) -> Verdict:
    """Judge the entry's figure. `figures` has the values of this run, by name."""
    limit = entry.get("limit")
    if limit is None:
        return Verdict(holds=True, text="")
    of = limit.get("of")
    if of and of not in figures:
        return Verdict(holds=True, text=f"not checked: needs {of}")

    ratio = figures[entry["name"]] / (figures[of] if of else 1)
    holds = _is_within(limit, ratio)
    text = f"{'ok' if holds else 'BROKEN'}: {ratio:.3g}{f' of {of}' if of else ''}, {_describe(limit)}"
    if goal := entry.get("goal"):
        text += f"; goal {'met' if _is_within(goal, ratio) else 'MISSED'}: {_describe(goal)}"
    return Verdict(holds, text)


def _is_within(bounds: Mapping[str, float], ratio: float) -> bool:
    return bounds.get("at_least", ratio) <= ratio <= bounds.get("at_most", ratio)


def _describe(bounds: Mapping[str, float]) -> str:
    return ", ".join(f"{side.replace('_', ' ')} {bounds[side]}" for side in ("at_least", "at_most") if side in bounds)
