"""Runs numbered histories of the state machine. A number yields the same choices in every process.

Hypothesis's own generator cannot guarantee that, because it uses constants from the imported modules. It also spends
many examples on short or nearly equal histories. So a seeded backend makes the choices, and Hypothesis still selects
the rules, replays a failure, shrinks it and prints it. Its interface for backends is experimental, so this module may
need a change when you upgrade that library.
"""

from collections import deque
from collections.abc import Sequence
from random import Random
from typing import Any, ClassVar, Final, NoReturn

from hypothesis import HealthCheck, Phase, settings
from hypothesis.internal.conjecture.providers import AVAILABLE_PROVIDERS, PrimitiveProvider
from hypothesis.stateful import RuleBasedStateMachine, run_state_machine_as_test

from testkit.machine.machine import PlacementMachine

STEPS: Final = 50
_MIN_PROBABILITY: Final = 2**-16
"""The probability with which Hypothesis ends a history early. This backend treats it as zero."""
_MAX_PROBABILITY: Final = 0.5
"""Caps the random share of rules that Hypothesis disables in each history. With more than half off, little happens."""


class NumberedChoices(PrimitiveProvider):
    """Uniform choices, seeded by the number of the history."""

    lifetime = "test_case"
    upcoming: ClassVar[deque[int]] = deque()

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._random: Random | None = None

    def _rng(self) -> Random:
        # Seed on the first draw, because Hypothesis also creates providers that it never draws from.
        if self._random is None:
            self._random = Random(self.upcoming.popleft())
        return self._random

    def draw_boolean(self, p: float = 0.5) -> bool:
        """See PrimitiveProvider."""
        return p >= 1 or (p > _MIN_PROBABILITY and self._rng().random() < min(p, _MAX_PROBABILITY))

    def draw_integer(self, min_value: int | None = None, max_value: int | None = None, **_: Any) -> int:
        """See PrimitiveProvider."""
        assert min_value is not None
        assert max_value is not None
        return self._rng().randint(min_value, max_value)

    def _unsupported(self, *_: Any, **__: Any) -> NoReturn:
        raise NotImplementedError("rules take booleans, bounded integers and samples only")

    draw_float = draw_string = draw_bytes = _unsupported


AVAILABLE_PROVIDERS["numbered"] = NumberedChoices


def run(
    numbers: Sequence[int], *, shrink: bool = False, machine: type[RuleBasedStateMachine] = PlacementMachine
) -> None:
    """Run histories of `STEPS` steps and raise the first violation. Histories not yet started stay in `upcoming`."""
    NumberedChoices.upcoming = deque(numbers)
    chosen = settings(
        backend="numbered",
        # Hypothesis adds one minimal history, and counts each history's initialization as a step.
        max_examples=len(numbers) + 1,
        stateful_step_count=STEPS + 1,
        phases=[Phase.generate, Phase.shrink] if shrink else [Phase.generate],
        derandomize=True,
        deadline=None,
        print_blob=False,
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(machine, settings=chosen)
