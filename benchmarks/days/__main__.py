"""Plays ordinary days, and prints their totals and each day that is clearly worse than in the last release."""

import argparse
import gc
import multiprocessing
import os
import re
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Final

import msgspec

from benchmarks.days import outcomes, report
from benchmarks.days.days import NAMED, day_named
from benchmarks.days.outcomes import Outcome, Outcomes
from benchmarks.days.play import Play, play
from benchmarks.days.rules import RULES

_USUAL_SEEDS: Final = "1-60"


def main(argv: Sequence[str] | None = None) -> None:
    """Play the days, print the tables, and end with the days that are worse."""
    arguments = _parse_arguments(argv)
    if arguments.rules:
        _compare_rules(arguments)
        return
    days = arguments.only or [*NAMED, *_days(_USUAL_SEEDS)]
    before = _read_comparable(arguments.against, days)

    plays = [Play(day, arguments.uids, without=arguments.without) for day in days]
    if arguments.kruntimes:
        plays += [Play(day, arguments.uids, has_berth=False) for day in days]
    results = _play_all(plays, arguments.workers)
    played = {each.day: outcome for each, (outcome, _) in results.items() if each.has_berth}
    theirs = {each.day: outcome for each, (outcome, _) in results.items() if not each.has_berth}
    if arguments.save:
        outcomes.write(arguments.save, played)

    if len(days) == 1:
        for each, (_, story) in results.items():
            print(f"Day {each.day} under {'Berth' if each.has_berth else 'kruntimes'}: {day_named(each.day)}")
            print(f"\n{story}\n")
    columns = {"kruntimes": theirs, arguments.against.stem: before, "this checkout": played}
    sides = {title: side for title, side in columns.items() if len(side) == len(days)}
    report.print_classes(sides)
    if len(days) > 1:
        report.print_named_days(sides)
        report.print_figures(sides)
    _print_worse_days(before, played, arguments)


def _compare_rules(arguments: argparse.Namespace) -> None:
    """Play each rule's day with and without it."""
    rules = {name: rule for name, rule in RULES.items() if not arguments.only or rule.day in arguments.only}
    with_rules = {rule.day: Play(rule.day, arguments.uids) for rule in rules.values()}
    without = {name: Play(rule.day, arguments.uids, without=name) for name, rule in rules.items()}
    results = _play_all([*with_rules.values(), *without.values()], arguments.workers)
    report.print_rules(
        {day: results[each][0] for day, each in with_rules.items()},
        {name: results[each][0] for name, each in without.items()},
    )


def _read_comparable(file: Path, days: list[str]) -> Outcomes:
    try:
        recorded = outcomes.read(file)
    except (OSError, msgspec.DecodeError) as error:
        raise SystemExit(f"{file} has no outcomes: {error}. Write such a file with SAVE=FILE.") from None
    known = [day for day in days if day in recorded]
    return {day: recorded[day] for day in known if recorded[day].checksum == outcomes.checksum_of(day)}


def _play_all(plays: list[Play], workers: int) -> dict[Play, tuple[Outcome, str]]:
    # The order of a set of strings must be the same in every process. Rarer collections of garbage save time.
    os.environ["PYTHONHASHSEED"] = "0"
    with ProcessPoolExecutor(workers, multiprocessing.get_context("spawn"), gc.set_threshold, (50_000,)) as pool:
        return dict(zip(plays, pool.map(play, plays), strict=True))


def _print_worse_days(before: Outcomes, played: Outcomes, arguments: argparse.Namespace) -> None:
    command = "make bench NAME=days"
    if arguments.uids:
        command += f" UIDS={arguments.uids}"
    if arguments.without:
        command += f" WITHOUT={arguments.without}"
    if arguments.against != outcomes.RELEASED:
        command += f" AGAINST={arguments.against}"
    findings = {day: "; ".join(outcomes.what_is_worse(before[day], played[day])) for day in before}
    worse = {day: text for day, text in findings.items() if text}
    for day, text in worse.items():
        print(f"{text}: {command} ONLY={day}")
    for text in outcomes.what_is_worse_on_many_days(before, played):
        print(text)
    print(f"{len(worse)} of {len(before)} days are clearly worse than in {arguments.against.name}.")
    if missing := len(played) - len(before):
        print(f"That file lacks {missing} of the days, or has them in another form. Record them with SAVE=FILE.")


def _parse_arguments(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.days", description=__doc__)
    add = parser.add_argument
    add("--only", action="extend", type=_days, help="a name, a seed, or seeds such as 61-120; one day tells its story")
    add("--against", type=Path, default=outcomes.RELEASED, metavar="FILE", help="compare with these outcomes")
    add("--save", type=Path, metavar="FILE", help="write the outcomes to this file")
    add("--kruntimes", action="store_true", help="also play the days under kruntimes' own placement")
    add("--rules", action="store_true", help="only play each rule's day, with and without the rule")
    add("--without", choices=RULES, default="", metavar="RULE", help="switch this rule off")
    add("--uids", type=int, default=0, metavar="SEED", help="give the objects other UIDs")
    add("--workers", type=int, default=2, choices=range(1, 257), metavar="COUNT", help="how many days to play at once")
    arguments = parser.parse_args(argv)
    arguments.only = list(dict.fromkeys(arguments.only or ()))
    if arguments.save and not arguments.save.parent.is_dir():
        parser.error(f"the folder of {arguments.save} does not exist")
    return arguments


def _days(text: str) -> list[str]:
    if text in NAMED:
        return [text]
    match = re.fullmatch(r"(\d+)(?:-(\d+))?", text)
    seeds = range(int(match[1]), int(match[2] or match[1]) + 1) if match else ()
    if not seeds:
        names = ", ".join(NAMED)
        raise argparse.ArgumentTypeError(f"{text!r} is no day: give a seed, a range such as 61-120, or one of {names}")
    return [str(seed) for seed in seeds]


if __name__ == "__main__":
    main()
