"""Label selectors, compiled once from untyped JSON into values that can be compared, hashed and matched.

Selectors with the same requirements are equal however they were written, so they can be part of a cache key. The
compiler distinguishes two types of error: an unsupported value makes a Run wait, and an invalid value makes the Run
fail. Namespaces and topology are handled elsewhere.
"""

import re
from collections.abc import Collection, Hashable, Mapping, Sequence
from dataclasses import field
from enum import StrEnum
from functools import lru_cache
from typing import Final

from berth_server.objects.faults import INVALID_AFFINITY, Faults, shown
from berth_server.objects.frozen import PSEUDONYM, Frozen, read_only


class Operator(StrEnum):
    """The relation between a label and the values of a requirement (LabelSelectorOperator of meta/v1)."""

    IN = "In"
    NOT_IN = "NotIn"
    EXISTS = "Exists"
    DOES_NOT_EXIST = "DoesNotExist"


MAX_LABEL: Final = 63
MAX_PREFIX: Final = 253
_DNS_LABEL: Final = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_PREFIX: Final = rf"(?=[^/]{{1,253}}/){_DNS_LABEL}(?:\.{_DNS_LABEL})*/"
"""A DNS name of up to 253 characters and a slash, such as `example.com/`."""
_NAME: Final = r"[A-Za-z0-9](?:[-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?"
"""Up to 63 characters, with a letter or digit at both ends."""
LABEL_KEY: Final = re.compile(rf"(?:{_PREFIX})?{_NAME}")
LABEL_VALUE: Final = re.compile(rf"(?:{_NAME})?")
_NAME_RULE: Final = "letters, digits, '-', '_' and '.', with a letter or digit at both ends"
_OPERATORS: Final = {operator.value: operator for operator in Operator}
# Module-level aliases for speed: looking up an enum member costs as much as the comparison itself.
_IN = Operator.IN
_NOT_IN = Operator.NOT_IN
_EXISTS = Operator.EXISTS


@read_only
class Requirement:
    """One condition on one label. NotIn and DoesNotExist hold when the key is missing."""

    key: str = field(metadata=PSEUDONYM)
    operator: Operator
    values: frozenset[str] = field(default=frozenset(), metadata=PSEUDONYM)

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Whether the labels satisfy this requirement."""
        operator = self.operator
        if operator is _IN:
            return labels.get(self.key) in self.values
        if operator is _NOT_IN:
            return labels.get(self.key) not in self.values
        if operator is _EXISTS:
            return self.key in labels
        return self.key not in labels

    def __str__(self) -> str:
        """Format the requirement in the syntax of `kubectl --selector`."""
        if self.operator is _EXISTS:
            return self.key
        if self.operator is Operator.DOES_NOT_EXIST:
            return f"!{self.key}"

        values = ",".join(sorted(self.values))
        if len(self.values) == 1:
            sign = "=" if self.operator is _IN else "!="
            return f"{self.key}{sign}{values}"
        word = "in" if self.operator is _IN else "notin"
        return f"{self.key} {word} ({values})"


class Selector(Frozen):
    """A conjunction of requirements. An empty tuple matches everything, and None matches nothing."""

    requirements: tuple[Requirement, ...] | None

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Whether the selector selects an object with these labels."""
        if self.requirements is None:
            return False
        for requirement in self.requirements:  # noqa: SIM110 -- all() costs a generator in the hottest loop of affinity
            if not requirement.matches(labels):
                return False
        return True

    def __str__(self) -> str:
        if self.requirements is None:
            return "<nothing>"
        return ",".join(map(str, self.requirements)) or "<any>"

    def __and__(self, other: "Selector") -> "Selector":
        """Return a selector for the objects that both selectors match."""
        if self.requirements is None or other.requirements is None:
            return NOTHING
        requirements = {*self.requirements, *other.requirements}
        return Selector(tuple(sorted(requirements, key=_sort_key)))


class SelectingTerm:
    """The base of an affinity term in `Item.effects` that affects only the items which it selects.

    An example is a placed Pod's anti-affinity to `app=web`. The state indexes such terms by selector and namespace.
    """

    __slots__ = ()

    @property
    def selector(self) -> Selector:
        """The selector that an affected item's labels must match."""
        raise NotImplementedError

    @property
    def only_namespace(self) -> str | None:
        """The one namespace whose items the term can select, or None if there may be several."""
        raise NotImplementedError


NOTHING: Final = Selector(None)
EVERYTHING: Final = Selector(())


_MAX_MATCHED_SELECTORS: Final = 32


def as_selectors_see(label_sets: Sequence[Mapping[str, str]], selectors: Collection[Selector]) -> list[Hashable]:
    """Return a value for each set of labels. No selector tells two sets with equal values apart."""
    if not selectors:
        return [frozenset()] * len(label_sets)
    if len(selectors) <= _MAX_MATCHED_SELECTORS:
        return [frozenset(each for each in selectors if each.matches(labels)) for labels in label_sets]
    # With a selector for each set, matching would take quadratic time.
    keys = sorted({requirement.key for each in selectors for requirement in each.requirements or ()})
    return [tuple(map(labels.get, keys)) for labels in label_sets]


def compile_selector(raw: object, path: str, faults: Faults) -> Selector | None:
    """Compile a LabelSelector (matchLabels, matchExpressions) from decoded JSON; null matches nothing, {} everything.

    Return None if an error was reported to `faults`. Unknown fields are ignored, and a null map or list counts as
    absent. Never raises.
    """
    if raw is None:
        return NOTHING
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    labels = _compile_match_labels(raw.get("matchLabels"), f"{path}.matchLabels", faults)
    expressions = _compile_match_expressions(raw.get("matchExpressions"), f"{path}.matchExpressions", faults)
    if labels is None or expressions is None:
        return None
    # Deduplicate and sort, so that equivalent selectors compare equal.
    requirements = {*labels, *expressions}
    return Selector(tuple(sorted(requirements, key=_sort_key)))


def _sort_key(requirement: Requirement) -> tuple[str, str, list[str]]:
    return requirement.key, requirement.operator, sorted(requirement.values)


def _compile_match_labels(raw: object, path: str, faults: Faults) -> list[Requirement] | None:
    """Compile `matchLabels`. Like each helper below that takes `faults`, return None if it has reported an error."""
    if raw is None:
        return []
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    requirements = []
    for key, value in raw.items():
        if not isinstance(value, str):
            faults.unsupported(f"{path}.{key}", value)
        elif problem := _key_problem(key) or _value_problem(value):
            faults.invalid(INVALID_AFFINITY, path, problem)
        else:
            requirements.append(_equality_requirement(key, value))
    return requirements if len(requirements) == len(raw) else None


@lru_cache(maxsize=4096)
def _equality_requirement(key: str, value: str) -> Requirement:
    """Return the requirement `key=value`.

    It is cached, because the Service, the budget, the ReplicaSets and the terms of one workload repeat the same labels.
    """
    return Requirement(key, Operator.IN, frozenset((value,)))


def _compile_match_expressions(raw: object, path: str, faults: Faults) -> list[Requirement] | None:
    if raw is None:
        return []
    if not isinstance(raw, list):
        faults.unsupported(path, raw)
        return None
    compiled = [_compile_expression(expression, f"{path}[{index}]", faults) for index, expression in enumerate(raw)]
    requirements = [requirement for requirement in compiled if requirement is not None]
    return requirements if len(requirements) == len(raw) else None


def _compile_expression(raw: object, path: str, faults: Faults) -> Requirement | None:
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    key = _read_key(raw.get("key"), path, faults)
    values = _read_values(raw.get("values"), f"{path}.values", faults)
    name = raw.get("operator")
    operator = _OPERATORS.get(name) if isinstance(name, str) else None
    if operator is None:
        faults.unsupported(f"{path}.operator", name)
    if key is None or values is None or operator is None:
        return None

    takes_values = operator in (_IN, _NOT_IN)
    has_values = bool(values)
    if has_values != takes_values:
        rule = "needs values" if takes_values else "takes no values"
        faults.invalid(INVALID_AFFINITY, path, f"operator {operator} {rule}")
        return None
    return Requirement(key, operator, values)


def _read_key(raw: object, path: str, faults: Faults) -> str | None:
    if raw is not None and not isinstance(raw, str):
        faults.unsupported(f"{path}.key", raw)
        return None
    problem = _key_problem(raw or "")
    if problem:
        faults.invalid(INVALID_AFFINITY, path, problem)
        return None
    return raw


def _key_problem(key: str) -> str:
    """Return an error message if a label key breaks the rules of IsQualifiedName, else an empty string."""
    if LABEL_KEY.fullmatch(key):
        return ""
    if not key:
        return "a label key is empty"
    prefix, _, name = key.rpartition("/")
    if len(name) > MAX_LABEL:
        return f"the name of a label key has at most {MAX_LABEL} characters, not {len(name)}"
    if len(prefix) > MAX_PREFIX:
        return f"the prefix of a label key has at most {MAX_PREFIX} characters"
    return f"{shown(key)} is no label key: after an optional prefix such as example.com/, use {_NAME_RULE}"


def _value_problem(value: str) -> str:
    """Return an error message if a label value breaks the rules of IsValidLabelValue, else an empty string."""
    if LABEL_VALUE.fullmatch(value):
        return ""
    if len(value) > MAX_LABEL:
        return f"a label value has at most {MAX_LABEL} characters, not {len(value)}"
    return f"{shown(value)} is no label value: use {_NAME_RULE}"


def _read_values(raw: object, path: str, faults: Faults) -> frozenset[str] | None:
    if raw is None:
        return frozenset()
    if not isinstance(raw, list):
        faults.unsupported(path, raw)
        return None
    # An unsupported value takes precedence over an invalid one, so all types are checked first.
    for index, value in enumerate(raw):
        if not isinstance(value, str):
            faults.unsupported(f"{path}[{index}]", value)
            return None
    for index, value in enumerate(raw):
        if problem := _value_problem(value):
            faults.invalid(INVALID_AFFINITY, f"{path}[{index}]", problem)
            return None
    return frozenset(raw)
