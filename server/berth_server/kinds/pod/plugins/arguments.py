"""The schemas of the plugins' arguments. Names and limits are those of kube-scheduler's `pluginConfig`."""

from dataclasses import dataclass
from typing import Annotated, Any, Literal

from msgspec import Meta

from berth.manifests.schema import SchemaError, Text, convert
from berth_server.framework.contracts import ArgumentError

Percent = Annotated[int, Meta(ge=0, le=100)]
StrategyType = Literal["LeastAllocated", "MostAllocated", "RequestedToCapacityRatio"]


@dataclass(frozen=True, slots=True)
class WeightedResource:
    """A resource that counts in a score."""

    name: Text
    weight: Percent = 1
    """0 means 1."""


@dataclass(frozen=True, slots=True)
class ShapePoint:
    """The score of a resource at one utilization."""

    utilization: Percent = 0
    score: Annotated[int, Meta(ge=0, le=10)] = 0


@dataclass(frozen=True, slots=True)
class Ratio:
    """The arguments of the strategy RequestedToCapacityRatio."""

    shape: tuple[ShapePoint, ...]


@dataclass(frozen=True, slots=True)
class ScoringStrategy:
    """How NodeResourcesFit scores. No resources means cpu and memory."""

    type: StrategyType
    resources: tuple[WeightedResource, ...] = ()
    requested_to_capacity_ratio: Ratio | None = None


def argument(name: str, value: object, schema: Any) -> Any:
    """Return the value of an argument as a `schema`. Raises ArgumentError."""
    try:
        return convert(value, schema, name)
    except SchemaError as error:
        raise ArgumentError(error.faults[0]) from None
