"""What a day has cost each class of work, how that is stored, and when it is clearly worse."""

import math
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import product
from pathlib import Path
from typing import Final

import msgspec

from benchmarks.days.days import FAULTS, Class, Incident, day_named
from benchmarks.days.pool import Pool
from benchmarks.days.work import Work, draw_work

RELEASED: Final = Path(__file__).with_name("released.jsonl")
REMOVALS: Final = (Incident.DRAIN, Incident.ROLLOUT, Incident.SCALE_DOWN)
"""They are counted like classes of work. Their wait is their duration."""


class Tally(msgspec.Struct, omit_defaults=True):
    """The results of one class. Only work that was done has a wait."""

    lost: int = 0
    hung: int = 0
    waits: dict[int, int] = {}
    """How many have waited for each number of seconds."""

    def __add__(self, other: "Tally") -> "Tally":
        return Tally(self.lost + other.lost, self.hung + other.hung, Counter(self.waits) + Counter(other.waits))

    @property
    def undone(self) -> int:
        """How many were lost or have hung."""
        return self.lost + self.hung

    @property
    def count(self) -> int:
        """How many there were."""
        return self.undone + sum(self.waits.values())

    @property
    def mean(self) -> float:
        """The mean wait, or NaN."""
        total = sum(seconds * times for seconds, times in self.waits.items())
        return total / sum(self.waits.values()) if self.waits else math.nan

    @property
    def p90(self) -> float:
        """The 90th percentile of the waits, or NaN."""
        waits = sorted(Counter(self.waits).elements())
        return waits[math.ceil(0.9 * len(waits)) - 1] if waits else math.nan


class Outcome(msgspec.Struct, omit_defaults=True):
    """One line of a file of outcomes."""

    day: str
    checksum: int
    tallies: dict[str, Tally]
    paused_seconds: int = 0
    """For how long healthy Pods were paused, all added up."""


Outcomes = dict[str, Outcome]
"""By the name of the day."""


def outcome_of(day: str, work: list[Work], pool: Pool) -> Outcome:
    """Count the results of a day that has been played."""
    results: list[tuple[str, str, int]] = [(each.class_, each.result, each.waited) for each in work]
    results += [(each.what, "hung" if each.seconds is None else "done", each.seconds or 0) for each in pool.removals]
    tallies = {}
    for name in (*Class, *REMOVALS):
        counts = Counter(result for class_, result, _ in results if class_ == name)
        waits = sorted(waited for class_, result, waited in results if class_ == name and result == "done")
        if counts and name is not Class.FAULTY:
            tallies[name.value] = Tally(counts["lost"], counts["hung"], dict(Counter(waits)))
    return Outcome(day, checksum_of(day), tallies, pool.paused_seconds)


def checksum_of(name: str) -> int:
    """Identify what is played, because outcomes can be compared only while their day stays as it is."""
    day = day_named(name)
    work = [(each.name, each.at, each.seconds) for each in draw_work(name, day)]
    return zlib.crc32(msgspec.json.encode([day, work]))


def total(outcomes: Iterable[Outcome], *classes: str) -> Tally:
    """Add up some classes over some days."""
    return sum((each.tallies[name] for each in outcomes for name in classes if name in each.tallies), Tally())


def read(file: Path) -> Outcomes:
    """Raises OSError or msgspec.DecodeError."""
    return {each.day: each for each in msgspec.json.Decoder(Outcome).decode_lines(file.read_bytes())}


def write(file: Path, outcomes: Outcomes) -> None:
    """Write a line for each day."""
    file.write_bytes(msgspec.json.Encoder().encode_lines(list(outcomes.values())))


def what_is_worse(before: Outcome, after: Outcome) -> Iterator[str]:
    """Yield each figure that has grown by more than other UIDs would explain."""
    has_broken_pod = day_named(after.day).has(*FAULTS)
    for name, new in after.tallies.items():
        old = before.tallies[name]
        # Chance decides which work meets a broken Pod, and which hangs because the hash has picked a bad Pod.
        chance_losses = 4 if has_broken_pod else min(2, new.hung)
        if new.undone > old.undone + 3 * math.sqrt(old.undone) + chance_losses:
            yield f"{name} lost or hung {old.undone} -> {new.undone}"
        # One piece of work can wait for minutes by bad luck, so few pieces prove less than many.
        chance_seconds = 10 + 200 / math.sqrt(new.count)
        if new.mean > 1.5 * old.mean + chance_seconds:
            yield f"{name} mean {old.mean:.0f} -> {new.mean:.0f} s"
        elif new.p90 > 1.5 * old.p90 + 3 * chance_seconds:
            yield f"{name} p90 {old.p90:.0f} -> {new.p90:.0f} s"
    if after.paused_seconds > 1.5 * before.paused_seconds + 300:
        yield f"healthy Pods paused {before.paused_seconds} -> {after.paused_seconds} s"


def what_is_worse_on_many_days(before: Outcomes, after: Outcomes) -> Iterator[str]:
    """Yield each class that fares worse on so many days that chance does not explain it, however little on each."""
    comparisons = {"more lost or hung": _loses_more, "a longer mean wait": _waits_longer}
    for name, (title, is_worse) in product((*Class, *REMOVALS), comparisons.items()):
        pairs = [(total([old], name), total([after[day]], name)) for day, old in before.items()]
        worse = sum(is_worse(new, old) for old, new in pairs)
        better = sum(is_worse(old, new) for old, new in pairs)
        if worse - better > 2.5 * math.sqrt(worse + better):  # a sign test
            yield f"{name}: {title} on {worse} days, and the opposite on {better}"


def _loses_more(tally: Tally, other: Tally) -> bool:
    return tally.undone > other.undone


def _waits_longer(tally: Tally, other: Tally) -> bool:
    return tally.mean > 1.1 * other.mean + 1  # nobody notices less
