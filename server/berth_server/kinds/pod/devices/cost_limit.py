"""Decides whether the selectors of a Pod's claims are cheap enough to evaluate on the cluster's devices.

An evaluation cannot be interrupted, so one expensive selector could block the scheduler. There are three limits:

1. The number and the total length of the Pod's selectors, which are checked before any is compiled.
2. The steps of one selector on one device, as `cel_cost` estimates them.
3. The steps of all selectors on all devices. Devices that a selector cannot tell apart count as one evaluation.

The decision reads neither a clock nor a cache of results, so every replica and every replay reaches the same one, and a
claim that is declined costs no evaluation at all.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, lru_cache
from math import inf
from typing import Final, NamedTuple

from berth_server.kinds.pod.devices.claims import Claim, Class, Option
from berth_server.kinds.pod.devices.inventory import DevicePool, Extent, Properties, entries_of
from berth_server.kinds.pod.devices.selectors import CompiledSelector, Selectors, compile_device_selector, limitation

MAX_SELECTORS: Final = 100
"""The most different selectors of one Pod. With more, their results would push each other out of a device's cache."""
MAX_TEXT: Final = 32 * 1024
"""The most characters in the selectors of one Pod. This bounds the time that it takes to compile them."""
_BASE_STEPS: Final = 1_000_000
"""The steps that a Pod's selectors may take in all, before _STEPS_PER_DEVICE is added for each device."""
_STEPS_PER_DEVICE: Final = 10_000
"""What each device adds to a Pod's limit: enough for several ordinary selectors, even if no devices are equal."""
_LOOKUP_STEPS: Final = 40
"""The steps that it takes to find the cached result of an equal device."""
_MAX_CACHED_COMBINATIONS: Final = 256
"""With more combinations of values, a cached result may be dropped before an equal device needs it."""
_TOO_EXPENSIVE: Final = "the expression is too expensive"


class _CostProblem(NamedTuple):
    """The expression that is most to blame for passing a limit."""

    expression: str
    message: str


class SelectorCostLimit:
    """Checks the selectors of claims against the limits, for a fixed set of device pools. It caches its decisions."""

    def __init__(self, device_pools: Collection[DevicePool]) -> None:
        self._devices = _DeviceStatistics(device_pools)
        self._cached_find_problem = lru_cache(maxsize=256)(self._find_problem)

    def excess(self, claims: Sequence[Claim], classes: Mapping[str, Class]) -> str:
        """Return a message that names the claim or selector at fault, or "" if the selectors are within the limit."""
        selector_lists = selectors_of(claims, classes)
        if is_oversized(selector_lists):
            limits = f"{MAX_SELECTORS} different selectors, of {MAX_TEXT // 1024} KiB in all"
            return f"{claims[0].title}: the selectors are too expensive: the claims of a Pod may have {limits}"

        problem = self._cached_find_problem(selector_lists)
        if problem is None:
            return ""
        return f"{_name_first_use(problem.expression, claims, classes)}: {problem.message}"

    def _find_problem(self, selector_lists: frozenset[Selectors]) -> _CostProblem | None:
        selectors = {
            expression: compile_device_selector(expression) for expression in sorted(_expressions_in(selector_lists))
        }
        steps_per_evaluation = {}
        for expression, selector in selectors.items():
            steps = selector.steps(self._devices.largest_extent)
            if steps == inf:
                fix = "use fewer loops, and shorter lists, strings and patterns"
                return _CostProblem(expression, f"{_TOO_EXPENSIVE}; {fix}")
            steps_per_evaluation[expression] = steps

        allowed_steps = self._allowed_steps(selector_lists)
        if self._devices.count * sum(steps_per_evaluation.values()) <= allowed_steps:
            return None  # the usual case, which needs no look at each device

        total_steps = {}
        for expression, steps in steps_per_evaluation.items():
            total_steps[expression] = steps * self._devices.most_evaluations(selectors[expression])
        if sum(total_steps.values()) <= allowed_steps:
            return None

        most_expensive = max(total_steps, key=lambda expression: total_steps[expression])
        fix = "use fewer or simpler selectors, or attributes that many devices share"
        return _CostProblem(most_expensive, f"{_TOO_EXPENSIVE} for {self._devices.count} devices; {fix}")

    def _allowed_steps(self, selector_lists: frozenset[Selectors]) -> int:
        """Return the steps that all evaluations together may take."""
        # Even a cached result must be looked up, for each selector on each device. The rest is left for evaluations.
        lookups_per_device = sum(len(selectors) for selectors in selector_lists)
        steps_per_device = _STEPS_PER_DEVICE - _LOOKUP_STEPS * lookups_per_device
        return _BASE_STEPS + self._devices.count * steps_per_device


class _DeviceStatistics:
    """How many devices the pools have, how large they are, and how much they differ. Computed on first use."""

    def __init__(self, device_pools: Collection[DevicePool]) -> None:
        self._device_pools = device_pools

    @cached_property
    def count(self) -> int:
        return sum(len(part.devices) for device_pool in self._device_pools for part in device_pool.parts)

    @cached_property
    def largest_extent(self) -> Extent:
        """Upper bounds on the size of a device in any pool."""
        extents = {device_pool.extent for device_pool in self._device_pools}
        extents.add(Extent())  # the smallest size, for a cluster without device pools
        attribute_domains = max(extent.attribute_domains for extent in extents)
        names = max(extent.names for extent in extents)
        text = max(extent.text for extent in extents)
        items = max(extent.items for extent in extents)
        return Extent(attribute_domains, names, text, items)

    def most_evaluations(self, selector: CompiledSelector) -> int:
        """Return the most evaluations that the selector needs: one for each group of devices that look equal to it."""
        if selector.names is None:  # the selector may read any attribute or capacity
            return self.count
        combinations = self._device_type_count
        for name in selector.names:
            combinations *= self._value_counts[name] + 1  # + 1: a device may lack the name
        if combinations > _MAX_CACHED_COMBINATIONS:
            return self.count
        return min(combinations, self.count)

    @cached_property
    def _device_type_count(self) -> int:
        """The number of different (driver, shareable) pairs."""
        return len({(device.driver, device.shareable) for device in self._different_devices})

    @cached_property
    def _value_counts(self) -> Counter[str]:
        """The number of different values of each attribute and capacity, by its full name."""
        return Counter(name for name, *_ in entries_of(self._different_devices))

    @cached_property
    def _different_devices(self) -> set[Properties]:
        return {device.properties for device_pool in self._device_pools for device in device_pool.devices()}


def selectors_of(claims: Iterable[Claim], classes: Mapping[str, Class]) -> frozenset[Selectors]:
    """Return the different lists of selectors that the requests of the claims apply to a device."""
    selector_lists = set()
    for _, option, class_selectors in _options_with_class(claims, classes):
        selector_lists.add(class_selectors + option.selectors)
    return frozenset(selector_lists)


def is_oversized(selector_lists: frozenset[Selectors]) -> bool:
    """Whether the selectors are too many or too long to be compiled."""
    expressions = _expressions_in(selector_lists)
    # A device caches a result for each list and for each expression, so both are limited.
    if len(selector_lists) > MAX_SELECTORS or len(expressions) > MAX_SELECTORS:
        return True
    return sum(len(expression) for expression in expressions) > MAX_TEXT


def first_limitation(selectors: Selectors) -> str:
    """Return why Berth cannot evaluate one of the selectors, or "".

    Oversized selectors are not compiled to find out, because the filter declines them anyway.
    """
    if is_oversized(frozenset({selectors})):
        return ""
    for expression in selectors:
        if reason := limitation(expression):
            return reason
    return ""


def _expressions_in(selector_lists: frozenset[Selectors]) -> frozenset[str]:
    return frozenset().union(*selector_lists)


def _name_first_use(expression: str, claims: Iterable[Claim], classes: Mapping[str, Class]) -> str:
    """Name the first selector with this expression, such as `claim data/gpu, request gpu: selector #0`."""
    for claim, option, class_selectors in _options_with_class(claims, classes):
        selectors = class_selectors + option.selectors
        if expression in selectors:
            selector_title = option.selector_title(selectors.index(expression), len(class_selectors))
            return f"{claim.title}, {selector_title}"
    raise LookupError(f"no claim has the selector {expression}")


def _options_with_class(
    claims: Iterable[Claim], classes: Mapping[str, Class]
) -> Iterator[tuple[Claim, Option, Selectors]]:
    """Yield each option whose class exists, with its claim and the selectors of that class."""
    for claim in claims:
        for option in claim.requests.every_option():
            if option.device_class in classes:
                yield claim, option, classes[option.device_class].selectors
