"""The schemas of the arguments that a profile can give to plugins, and the functions that validate them.

Names and limits are those of kube-scheduler's `pluginConfig`.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Annotated, Any, Final, Literal

import numpy as np
from msgspec import Meta

from berth.durations import parse_duration
from berth.manifests.schema import SchemaError, Text, convert
from berth_server.framework.extension_points import ArgumentError
from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s

Percent = Annotated[int, Meta(ge=0, le=100)]
StrategyType = Literal["LeastAllocated", "MostAllocated", "RequestedToCapacityRatio"]

_MAX_UTILIZATION: Final = 100
_SHAPE_SCORE_FACTOR: Final = 10
"""Scales the score of a shape's point, 0 to 10, to the score of a Node, 0 to 100."""


class WeightedResource(Frozen):
    """A resource that counts in a score."""

    name: Text
    weight: Percent = 1
    """As in kube-scheduler, 0 counts as 1."""


class ShapePoint(Frozen):
    """One point of a `shape`, which is the curve that maps the utilization of a resource to a score."""

    utilization: Percent = 0
    score: Annotated[int, Meta(ge=0, le=10)] = 0


class Ratio(Frozen):
    """The arguments of the strategy RequestedToCapacityRatio."""

    shape: tuple[ShapePoint, ...]


class ScoringStrategy(Frozen):
    """How NodeResourcesFit scores. If `resources` is empty, cpu and memory count."""

    type: StrategyType
    resources: tuple[WeightedResource, ...] = ()
    requested_to_capacity_ratio: Ratio | None = None


def parse_argument(name: str, value: object, schema: Any) -> Any:
    """Validate an argument's value, and convert it to the type `schema`.

    Raises ArgumentError with the argument's name.
    """
    try:
        return convert(value, schema, name)
    except SchemaError as error:
        raise ArgumentError(error.faults[0]) from None


def timeout_argument(name: str, value: object) -> float:
    """Return the seconds of an argument such as `10m0s`. Raises ArgumentError."""
    seconds = parse_duration(str(value))
    if seconds is None or seconds < 1:
        raise ArgumentError(f"{name}: must be a duration of at least 1s, such as 10m")
    return seconds


def score_table(name: str, shape: Sequence[ShapePoint]) -> Int64s:
    """Return a table of the score, 0 to 100, for each utilization from 0 to 100 percent. Raises ArgumentError.

    The points of the shape score from 0 to 10, and are joined by straight lines. For example, the points (0, 0) and
    (100, 10) give the score 40 at 40 percent. Outside the points, the nearest one applies.
    """
    if not shape or any(left.utilization >= right.utilization for left, right in pairwise(shape)):
        raise ArgumentError(f"{name}: needs points with rising utilization")

    first = shape[0]
    scores = np.full(_MAX_UTILIZATION + 1, _SHAPE_SCORE_FACTOR * first.score, np.int64)
    for left, right in pairwise(shape):
        for utilization in range(left.utilization + 1, right.utilization + 1):
            scores[utilization] = _score_between(left, right, utilization)
    last = shape[-1]
    scores[last.utilization :] = _SHAPE_SCORE_FACTOR * last.score
    return scores


def _score_between(left: ShapePoint, right: ShapePoint, utilization: int) -> int:
    """Return the score on the straight line between two points."""
    width = right.utilization - left.utilization
    rise = _SHAPE_SCORE_FACTOR * (right.score - left.score)
    distance = utilization - left.utilization
    return _SHAPE_SCORE_FACTOR * left.score + int(rise * distance / width)  # Go rounds toward zero
