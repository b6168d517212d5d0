"""Decides what the state of a cluster leaves open: ties, the order of events, and facts that Berth cannot know.

A forecast rehearses a rollout several times, each time with another `Chance`. If the rehearsals end differently, the
answer is "it depends". A *doubt* is a fact that Berth cannot know, such as whether a NotReady Node recovers.
"""

from collections.abc import Iterable, Sequence
from random import Random
from typing import TypeVar

T = TypeVar("T")


class Chance:
    """The source of all decisions in one rehearsal. The same arguments give the same decisions.

    By default it takes the first option and the usual order, and every doubt ends well. `assumed` has the answer to
    each doubt that came up, by its question.
    """

    def __init__(self, seed: int = 0, *, ties: bool = False, timing: bool = False, distrust: float = 0.0) -> None:
        """Choose what is left to chance.

        Args:
            seed: The seed of the random numbers.
            ties: Whether ties are broken at random.
            timing: Whether the order of events varies.
            distrust: The probability that a doubt ends badly.
        """
        self.varies_ties = ties
        self.varies_timing = timing
        self.assumed: dict[str, bool] = {}
        self._distrust = distrust
        self._random = Random(seed)  # noqa: S311 - no secret
        self._speeds: dict[str, float] = {}

    def assumes(self, question: str) -> bool:
        """Answer a doubt such as "whether Pod web-0 starts". True is the good end, and an answer never changes."""
        if question not in self.assumed:
            self.assumed[question] = self._random.random() >= self._distrust
        return self.assumed[question]

    def one_of(self, equals: Sequence[T]) -> T:
        """Pick one of several equally good options: the first, unless ties vary."""
        return self._random.choice(equals) if self.varies_ties else equals[0]

    def ranked(self, equals: Iterable[T]) -> list[T]:
        """Put equally good options in order: the given order, unless ties vary."""
        ranked = list(equals)
        if self.varies_ties:
            self._random.shuffle(ranked)
        return ranked

    def is_early(self) -> bool:
        """Whether an event overtakes one that usually comes before it. Always False unless the timing varies."""
        return self.varies_timing and self._random.choice((False, True))

    def raced(self, events: Iterable[T]) -> list[T]:
        """Return events that start at about the same time, in the order in which they end."""
        raced = list(events)
        if self.is_early():
            self._random.shuffle(raced)
        return raced

    def portion(self, count: int) -> int:
        """Return how many of `count` due events happen before anything else does: all, unless the timing varies."""
        return self._random.randint(1, count) if self.varies_timing else count

    def fastest(self, actors: Sequence[str]) -> str:
        """Return which actor, such as the scheduler or the controllers, acts next: the first, unless the timing varies.

        Each actor keeps one random speed for the whole rehearsal. With a fair draw at every step, hardly any rehearsal
        would have an actor that lags throughout.
        """
        if not self.varies_timing:
            return actors[0]
        # A speed lies between 1 and 1,000, and is the weight of its actor in the draw.
        speeds = [self._speeds.setdefault(actor, 1000 ** self._random.random()) for actor in actors]
        return self._random.choices(actors, speeds)[0]
