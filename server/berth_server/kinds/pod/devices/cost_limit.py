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
from math import inf, prod
from typing import Final

from berth_server.kinds.pod.devices.claims import Claim, Class, Option
from berth_server.kinds.pod.devices.inventory import DevicePool, Extent, entries_of
from berth_server.kinds.pod.devices.selectors import CompiledSelector, Selectors, compiled, limitation

MAX_SELECTORS: Final = 100
"""The most different selectors of one Pod. With more, their results would push each other out of a device's cache."""
MAX_TEXT: Final = 32 * 1024
"""The most characters in the selectors of one Pod. This bounds the time that it takes to compile them."""
_BASE_STEPS: Final = 1_000_000
_STEPS_PER_DEVICE: Final = 10_000
"""What each device adds to a Pod's allowance: enough for several ordinary selectors, even if no devices are equal."""
_LOOKUP_STEPS: Final = 40
"""The steps that it takes to find the cached result of an equal device."""
_MAX_SHARED: Final = 256
"""With more combinations of values, a cached result may be dropped before an equal device needs it."""
_TOO_EXPENSIVE: Final = "the expression is too expensive"


class SelectorCostLimit:
    """Checks the selectors of claims against the limits, for a fixed set of device pools. It caches its decisions."""

    def __init__(self, pools: Collection[DevicePool]) -> None:
        self._pools = pools
        self._verdict = lru_cache(maxsize=256)(self._check)

    def excess(self, claims: Sequence[Claim], classes: Mapping[str, Class]) -> str:
        """Return a message that names the claim or selector at fault, or "" if the selectors are within the limit."""
        selector_lists = selectors_of(claims, classes)
        if is_oversized(selector_lists):
            limits = f"{MAX_SELECTORS} different selectors, of {MAX_TEXT // 1024} KiB in all"
            return f"{claims[0].title}: the selectors are too expensive: the claims of a Pod may have {limits}"
        expression, problem = self._verdict(selector_lists)
        if not problem:
            return ""
        # Find the first request that uses the expression, to name it. `of_class` has the selectors of its class.
        claim, option, of_class = next(
            (claim, option, of_class)
            for claim, option, of_class in _requests(claims, classes)
            if expression in of_class + option.selectors
        )
        where = option.selector_title((of_class + option.selectors).index(expression), len(of_class))
        return f"{claim.title}, {where}: {problem}"

    def _check(self, selector_lists: frozenset[Selectors]) -> tuple[str, str]:
        """Return the most expensive expression and what is wrong with it, or two empty strings if all is well."""
        selectors = {expression: compiled(expression) for expression in sorted(frozenset().union(*selector_lists))}
        steps_once = {expression: selector.steps(self._extent) for expression, selector in selectors.items()}
        for expression, steps in steps_once.items():
            if steps == inf:
                return expression, f"{_TOO_EXPENSIVE}; use fewer loops, and shorter lists, strings and patterns"

        devices = self._devices
        # Even a cached result must be looked up, for each selector on each device. The rest is left for evaluations.
        lookup_steps = _LOOKUP_STEPS * sum(map(len, selector_lists))
        allowed = _BASE_STEPS + devices * (_STEPS_PER_DEVICE - lookup_steps)
        if devices * sum(steps_once.values()) <= allowed:
            return "", ""  # the usual case, which needs no look at each device
        steps_in_all = {
            expression: steps * self._evaluations(selectors[expression]) for expression, steps in steps_once.items()
        }
        if sum(steps_in_all.values()) <= allowed:
            return "", ""
        fix = "use fewer or simpler selectors, or attributes that many devices share"
        return max(steps_in_all, key=steps_in_all.__getitem__), f"{_TOO_EXPENSIVE} for {devices} devices; {fix}"

    def _evaluations(self, selector: CompiledSelector) -> int:
        """Return the most evaluations that the selector needs: one for each group of devices that look equal to it."""
        if selector.names is None:  # the selector may read any attribute or capacity
            return self._devices
        kinds, values = self._variety
        combinations = kinds * prod(values[name] + 1 for name in selector.names)  # + 1: the name is missing
        return min(combinations, self._devices) if combinations <= _MAX_SHARED else self._devices

    @cached_property
    def _devices(self) -> int:
        return sum(len(devices) for pool in self._pools for _, devices in pool.parts)

    @cached_property
    def _extent(self) -> Extent:
        """The largest size of a device in any pool."""
        # Take the maximum of each field. `Extent()` is the smallest size, for a cluster without pools.
        return Extent(*map(max, zip(Extent(), *{pool.extent for pool in self._pools}, strict=True)))

    @cached_property
    def _variety(self) -> tuple[int, Counter[str]]:
        """The number of different (driver, shareable) pairs, and the number of different values of each full name."""
        different = {device.properties for pool in self._pools for device in pool.devices()}
        kinds = {(device.driver, device.shareable) for device in different}
        return len(kinds), Counter(name for name, *_ in entries_of(different))


def selectors_of(claims: Iterable[Claim], classes: Mapping[str, Class]) -> frozenset[Selectors]:
    """Return the different lists of selectors that the requests of the claims apply to a device."""
    return frozenset(of_class + option.selectors for _, option, of_class in _requests(claims, classes))


def is_oversized(selector_lists: frozenset[Selectors]) -> bool:
    """Whether the selectors are too many or too long to be compiled."""
    expressions: frozenset[str] = frozenset().union(*selector_lists)
    # A device caches a result for each list and for each expression, so both are limited.
    are_too_many = max(len(selector_lists), len(expressions)) > MAX_SELECTORS
    return are_too_many or sum(map(len, expressions)) > MAX_TEXT


def first_limitation(selectors: Selectors) -> str:
    """Return why Berth cannot evaluate one of the selectors, or "".

    Oversized selectors are not compiled to find out, because the filter declines them anyway.
    """
    if is_oversized(frozenset({selectors})):
        return ""
    return next(filter(None, map(limitation, selectors)), "")


def _requests(claims: Iterable[Claim], classes: Mapping[str, Class]) -> Iterator[tuple[Claim, Option, Selectors]]:
    """Yield each option whose class exists, with its claim and the selectors of that class."""
    for claim in claims:
        for options in claim.requests.options:
            for option in options:
                if option.device_class in classes:
                    yield claim, option, classes[option.device_class].selectors
