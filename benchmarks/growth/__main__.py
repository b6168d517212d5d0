"""Prints the CPU time of each row, and its growth in each dimension. Exits with 1 if a row grows too fast."""

import argparse
import sys
from dataclasses import fields, replace
from typing import Final

from benchmarks.growth.rows import ABOUT_ONE_OBJECT, ROWS, Row
from benchmarks.growth.site import Site, served
from benchmarks.growth.world import Sizes

FACTOR: Final = 10
MOST_GROWTH: Final = 15
MOST_GROWTH_BESIDE_POOLS: Final = 2
_DIMENSIONS: Final = [field.name for field in fields(Sizes)]
_TRIES: Final = 4
_ENOUGH_SECONDS: Final = 2


def main() -> int:
    """Measure the usual cluster, and then one for each dimension."""
    parser = argparse.ArgumentParser(prog="make bench NAME=growth")
    parser.add_argument("--only", default="", help="time only the rows whose names contain this")
    parser.add_argument("--grow", choices=_DIMENSIONS, action="append", help="grow only this dimension; repeatable")
    arguments = parser.parse_args()
    rows = {name: row for name, row in ROWS.items() if arguments.only in name}

    usual = _measure(Sizes(), rows)
    grown = {
        dimension: _measure(replace(Sizes(), **{dimension: FACTOR * getattr(Sizes(), dimension)}), rows)
        for dimension in arguments.grow or _DIMENSIONS
    }

    print(f"{'row':<26}{'usual, ms':>10}", *(f"{dimension:>9}" for dimension in grown))
    too_fast = []
    for name, seconds in usual.items():
        growths = {dimension: times[name] / seconds for dimension, times in grown.items()}
        print(f"{name:<26}{seconds * 1e3:>10.1f}", *(f"{growth:>9.1f}" for growth in growths.values()))
        too_fast += [f"{name} with {each}" for each, growth in growths.items() if growth > _limit_of(name, each)]
    if too_fast:
        print("Grows too fast:", ", ".join(too_fast))
    return 1 if too_fast else 0


def _measure(sizes: Sizes, rows: dict[str, Row]) -> dict[str, float]:
    with served(sizes) as site:
        return {name: _best_of(row, site) for name, row in rows.items()}


def _best_of(row: Row, site: Site) -> float:
    """Return the least time of a few tries, because the first one imports modules, and the driver works meanwhile."""
    site.renew()
    times = [row(site)]
    while len(times) < _TRIES and sum(times) < _ENOUGH_SECONDS:
        times.append(row(site))
    return min(times)


def _limit_of(name: str, dimension: str) -> int:
    return MOST_GROWTH_BESIDE_POOLS if dimension == "pools" and name in ABOUT_ONE_OBJECT else MOST_GROWTH


if __name__ == "__main__":
    sys.exit(main())
