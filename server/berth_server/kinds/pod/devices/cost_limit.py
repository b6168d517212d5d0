"""Decides whether the selectors of a Pod's claims are cheap enough to evaluate on the cluster's devices.

The verdict counts the most steps that the selectors can take (see `cel_cost`). It reads neither a clock nor a cache, so
every replica and every replay reaches the same one, and a claim that is declined costs no evaluation at all.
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
"""With more, the verdicts of one Pod would push each other out of a device's cache."""
MAX_TEXT: Final = 32 * 1024
"""This bounds the time that it takes to compile the selectors."""
_BASE_STEPS: Final = 1_000_000
_STEPS_PER_DEVICE: Final = 10_000
"""Enough for several ordinary selectors, even if no two devices share a verdict."""
_LOOKUP_STEPS: Final = 40
"""The steps that it takes to find the verdict on an equal device."""
_MAX_SHARED: Final = 256
"""With more different values, equal devices may be too far apart to find each other's verdict."""
_TOO_EXPENSIVE: Final = "the expression is too expensive"


class SelectorCostLimit:
    """The limit on one set of pools. It remembers its verdicts."""

    def __init__(self, pools: Collection[DevicePool]) -> None:
        self._pools = pools
        self._verdict = lru_cache(maxsize=256)(self._check)

    def excess(self, claims: Sequence[Claim], classes: Mapping[str, Class]) -> str:
        """Return a message that names the claim or selector at fault, or "" if the selectors are within the limit."""
        chains = selectors_of(claims, classes)
        if is_oversized(chains):
            limits = f"{MAX_SELECTORS} different selectors, of {MAX_TEXT // 1024} KiB in all"
            return f"{claims[0].title}: the selectors are too expensive: the claims of a Pod may have {limits}"
        expression, problem = self._verdict(chains)
        if not problem:
            return ""
        claim, option, own = next(
            (claim, option, own)
            for claim, option, own in _requests(claims, classes)
            if expression in own + option.selectors
        )
        where = option.selector_title((own + option.selectors).index(expression), len(own))
        return f"{claim.title}, {where}: {problem}"

    def _check(self, chains: frozenset[Selectors]) -> tuple[str, str]:
        """Return the most expensive expression and what is wrong with it, or two empty strings."""
        selectors = {expression: compiled(expression) for expression in sorted(frozenset().union(*chains))}
        once = {expression: selector.steps(self._extent) for expression, selector in selectors.items()}
        for expression, steps in once.items():
            if steps == inf:
                return expression, f"{_TOO_EXPENSIVE}; use fewer loops, and shorter lists, strings and patterns"

        devices = self._devices
        allowed = _BASE_STEPS + devices * (_STEPS_PER_DEVICE - _LOOKUP_STEPS * sum(map(len, chains)))
        if devices * sum(once.values()) <= allowed:
            return "", ""  # the usual case, which needs no look at each device
        total = {expression: steps * self._evaluations(selectors[expression]) for expression, steps in once.items()}
        if sum(total.values()) <= allowed:
            return "", ""
        fix = "use fewer or simpler selectors, or attributes that many devices share"
        return max(total, key=total.__getitem__), f"{_TOO_EXPENSIVE} for {devices} devices; {fix}"

    def _evaluations(self, selector: CompiledSelector) -> int:
        """Return the most devices that the selector can tell apart."""
        if selector.names is None:
            return self._devices
        kinds, values = self._variety
        combinations = kinds * prod(values[name] + 1 for name in selector.names)  # a device may lack it
        return min(combinations, self._devices) if combinations <= _MAX_SHARED else self._devices

    @cached_property
    def _devices(self) -> int:
        return sum(len(devices) for pool in self._pools for _, devices in pool.parts)

    @cached_property
    def _extent(self) -> Extent:
        return Extent(*map(max, zip(Extent(), *{pool.extent for pool in self._pools}, strict=True)))

    @cached_property
    def _variety(self) -> tuple[int, Counter[str]]:
        """The number of drivers, shareable or not, and the number of different values of each name."""
        different = {device.properties for pool in self._pools for device in pool.devices()}
        kinds = {(device.driver, device.shareable) for device in different}
        return len(kinds), Counter(entry[0] for entry in entries_of(different))


def selectors_of(claims: Iterable[Claim], classes: Mapping[str, Class]) -> frozenset[Selectors]:
    """Return the different lists of selectors that the requests of the claims apply to a device."""
    return frozenset(own + option.selectors for _, option, own in _requests(claims, classes))


def is_oversized(chains: frozenset[Selectors]) -> bool:
    """Whether the selectors are too many or too long to be compiled."""
    expressions: frozenset[str] = frozenset().union(*chains)
    return max(len(chains), len(expressions)) > MAX_SELECTORS or sum(map(len, expressions)) > MAX_TEXT


def first_limitation(selectors: Selectors) -> str:
    """Return the first `limitation` of the selectors, or "". Oversized ones have none, because they are declined."""
    return "" if is_oversized(frozenset({selectors})) else next(filter(None, map(limitation, selectors)), "")


def _requests(claims: Iterable[Claim], classes: Mapping[str, Class]) -> Iterator[tuple[Claim, Option, Selectors]]:
    """Yield each option whose class exists, with its claim and the selectors of that class."""
    for claim in claims:
        for options in claim.requests.options:
            for option in options:
                if option.device_class in classes:
                    yield claim, option, classes[option.device_class].selectors
