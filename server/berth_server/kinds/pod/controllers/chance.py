"""Decides what the state of a cluster leaves open: ties, the order of events, and facts that Berth cannot know."""

from collections.abc import Iterable, Sequence
from random import Random
from typing import TypeVar

T = TypeVar("T")


class Chance:
    """The same arguments give the same decisions. By default it takes the first option, and every doubt ends well."""

    def __init__(self, seed: int = 0, *, ties: bool = False, timing: bool = False, distrust: float = 0.0) -> None:
        """`ties` and `timing` say what varies, and `distrust` is the share of the doubts that end badly."""
        self.varies_ties = ties
        self.varies_timing = timing
        self.assumed: dict[str, bool] = {}
        self._distrust = distrust
        self._random = Random(seed)  # noqa: S311 - no secret
        self._speeds: dict[str, float] = {}

    def assumes(self, question: str) -> bool:
        """Answer a question such as "whether Pod web-0 starts", in the same way each time."""
        if question not in self.assumed:
            self.assumed[question] = self._random.random() >= self._distrust
        return self.assumed[question]

    def one_of(self, equals: Sequence[T]) -> T:
        """Break a tie."""
        return self._random.choice(equals) if self.varies_ties else equals[0]

    def ranked(self, equals: Iterable[T]) -> list[T]:
        """Break all ties."""
        ranked = list(equals)
        if self.varies_ties:
            self._random.shuffle(ranked)
        return ranked

    def is_early(self) -> bool:
        """Whether something overtakes what usually comes before it."""
        return self.varies_timing and self._random.choice((False, True))

    def raced(self, events: Iterable[T]) -> list[T]:
        """Return events that start at about the same time, in the order in which they end."""
        raced = list(events)
        if self.is_early():
            self._random.shuffle(raced)
        return raced

    def portion(self, count: int) -> int:
        """Return how many of some events happen before anything else does."""
        return self._random.randint(1, count) if self.varies_timing else count

    def fastest(self, actors: Sequence[str]) -> str:
        """Return who acts next. Each keeps its speed, because a fair draw would hardly ever let one lag throughout."""
        if not self.varies_timing:
            return actors[0]
        speeds = [self._speeds.setdefault(actor, 1000 ** self._random.random()) for actor in actors]
        return self._random.choices(actors, speeds)[0]
