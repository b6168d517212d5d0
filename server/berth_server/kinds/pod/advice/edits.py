"""Proposes changes to Pods with which they may fit: a toleration, a corrected label, or lower requests.

`proposals` calls the three public functions. Each yields `Ladder`s: a list of parts, and a function that turns some of
the parts into a `Proposal`. `inspection.remedies` simulates the proposals, and reports the mildest that helps.

`rejections` has the filters' results for the Pod as masks, with one boolean for each Node. `rejections.of(reasons)` are
the Nodes that are rejected for one of these reasons, and `for_other_than(reasons)` those rejected for any other.
"""

import json
import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from difflib import SequenceMatcher
from functools import partial
from itertools import islice
from math import ceil
from typing import Final

import numpy as np

from berth.amounts import needed, of_item, rounded
from berth_server.framework.advice import Ladder, Proposal, Shortage
from berth_server.kinds.pod.advice.rejections import ARCHITECTURE, CAPACITY, OS, TAINT, NodeRejections
from berth_server.kinds.pod.model.neighbours import is_being_set_up
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.requests import EPHEMERAL_STORAGE, MEMORY, PODS
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import Taint, TaintRole, Toleration
from berth_server.kinds.pod.plugins.nodes import taint_sets
from berth_server.kinds.pod.simulation.admission.policies import LimitRange, Policies
from berth_server.kinds.pod.simulation.admission.values import entries, parsed
from berth_server.objects.advice import NewToleration, Remedy, RemedyKind, SelectorFix
from berth_server.objects.item import Item
from berth_server.objects.quantity import parse_quantity
from berth_server.objects.template import at
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

_ALTERNATIVES: Final = 4
"""The most labels of a Pod that are checked for a mistake, and the most corrections proposed for each."""
_MAX_COMPARED: Final = 200
"""The most labels whose spelling is compared. A key such as the host name has thousands of values."""
_SIMILAR_KEY: Final = 0.6
"""The similarity, from 0 to 1, at which one label key may be a misspelling of another."""
_PLATFORMS: Final = {
    OS: ("linux", "windows"),
    ARCHITECTURE: ("amd64", "arm64", "arm", "ppc64le", "s390x", "riscv64"),
}
"""Values that are never taken for typing errors.

With `amd64` in place of `arm64` the Pod would be bound, but its images might not run.
"""
_FARGATE: Final = "eks.amazonaws.com/compute-type"
"""The taint of a Node that runs only the Pod for which it was started."""
_PAGES: Final = "hugepages-"
_PLAIN: Final = re.compile(r"(?!(true|false|yes|no|on|off|null|y|n)$)[a-z][\w./-]*", re.IGNORECASE)
"""Matches the text that YAML reads as a string without quotes."""
_SPREAD: Final = "TopologySpread"
"""Proposals ignore this rejection, because it may end once other Pods of the request are placed."""


def tolerations(rejections: NodeRejections) -> Iterator[Ladder]:
    """Propose to tolerate the taints of dedicated Nodes that nothing else keeps the Pod from.

    Any other taint, such as that of an unhealthy Node, says that the Node must be left alone.
    """
    forbidden = rejections.tainted(*(role for role in TaintRole if role is not TaintRole.DEDICATED))
    # The startup taints of Karpenter can have any key, so they may look like those of a dedicated Node.
    starting = rejections.view.facet(
        "being set up", lambda nodes: np.array(list(map(is_being_set_up, nodes)), np.bool_)
    )
    forbidden = forbidden | starting | rejections.tainted_by(lambda taint: taint.key == _FARGATE)
    rows = np.flatnonzero(rejections.of([TAINT]) & ~forbidden & ~rejections.for_other_than([TAINT, _SPREAD]))
    # One part for each distinct set of taints, the smallest set first.
    set_index_of_row = taint_sets(rejections.view).codes[rows]
    _, first_of_each_set = np.unique(set_index_of_row, return_index=True)
    distinct = dict.fromkeys(rejections.taints(row) for row in rows[first_of_each_set].tolist())
    if taints := sorted(distinct, key=len):
        yield Ladder(taints, _tolerating, is_set=True)  # `is_set`: any subset of the parts may be proposed


def _tolerating(of_nodes: Sequence[tuple[Taint, ...]]) -> Proposal:
    """Propose tolerations for all taints in `of_nodes`, which has the untolerated taints of some Nodes."""
    taints = dict.fromkeys(taint for of_node in of_nodes for taint in of_node)
    new = [
        NewToleration(taint.key, "Equal" if taint.value else "Exists", taint.value, taint.effect) for taint in taints
    ]
    added = tuple(Toleration(*toleration) for toleration in new)

    def edit(item: Item) -> Item:
        return replace(item, spec=replace(needs_of(item), tolerations=(*needs_of(item).tolerations, *added)))

    message = "this toleration" if len(new) == 1 else "these tolerations"
    snippet = ", ".join(_yaml(toleration._asdict()) for toleration in new)
    return Proposal(Remedy(RemedyKind.TOLERATION, message, snippet, tolerations=new), edit)


def selector_fixes(rejections: NodeRejections) -> Iterator[Ladder]:
    """Propose corrections for a label that the Pod selects and no Node has, such as `disk=ssd` for `disk=sdd`.

    The corrections are the most similar labels of the Nodes that would otherwise take the Pod.
    """
    needs = rejections.needs
    view = rejections.view
    rows = np.flatnonzero(rejections.of(["NodeAffinity"]) & ~rejections.for_other_than(["NodeAffinity", _SPREAD]))
    requirements = [rule for term in needs.nodes or () for rule in term.requirements]
    rules = [rule for rule in requirements if rule.operator is NodeOperator.IN]
    wanted = [*((key, (value,)) for key, value in needs.selector), *((rule.key, rule.values) for rule in rules)]
    if not len(rows):
        return
    for key, values in wanted[:_ALTERNATIVES]:
        if not view.domains(key).values.keys().isdisjoint(values):
            continue  # some Node has this label
        value = values[0]  # of several values, only the first is corrected
        if value in _PLATFORMS.get(key, ()):
            continue
        for new_key, new_value in _similar_labels(rejections, rows, key, value)[:_ALTERNATIVES]:
            yield Ladder([SelectorFix(key, value, new_key, new_value)], _selecting)


def _similar_labels(rejections: NodeRejections, rows: Rows, key: str, value: str) -> list[tuple[str, str]]:
    """Return the labels, as (key, value), of the Nodes in `rows` that `key=value` may mean, the most similar first.

    If some Node has the key, the value is taken to be wrong. Otherwise the key is.
    """
    view = rejections.view
    domains = view.domains(key)
    if domains.values:
        usable = set(np.unique(domains.codes[rows]).tolist())
        labels = [(key, other) for other, code in domains.values.items() if code in usable]
    else:
        nodes = view.pool.candidates()
        every = (label for row in rows[:_MAX_COMPARED].tolist() for label in (nodes[row].labels or {}).items())
        keys_with_value = dict.fromkeys(other_key for other_key, other_value in every if other_value == value)
        labels = [(other, value) for other in islice(keys_with_value, _MAX_COMPARED) if _is_similar_key(key, other)]
    return sorted(labels[:_MAX_COMPARED], key=lambda label: (-_similarity(f"{key}={value}", "=".join(label)), label))


def _is_similar_key(key: str, other: str) -> bool:
    """Compare two label keys without their prefixes.

    A forgotten prefix is as common as a typing error: `zone` for `topology.kubernetes.io/zone`.
    """
    return _similarity(key.rpartition("/")[2], other.rpartition("/")[2]) >= _SIMILAR_KEY


def _similarity(text: str, other: str) -> float:
    return SequenceMatcher(None, text.lower(), other.lower()).ratio()


def _selecting(fixes: Sequence[SelectorFix]) -> Proposal:
    """Propose to correct one label, in the Pod's node selector and in its required node affinity."""
    (fix,) = fixes
    wrong_label = fix.key, fix.value
    new_label = fix.new_key, fix.new_value

    def corrected(rule: NodeRequirement) -> NodeRequirement:
        is_meant = (rule.key, rule.operator) == (fix.key, NodeOperator.IN) and fix.value in rule.values
        values = tuple(fix.new_value if value == fix.value else value for value in rule.values)
        return NodeRequirement(fix.new_key, NodeOperator.IN, values) if is_meant else rule

    def edit(item: Item) -> Item:
        needs = needs_of(item)
        selector = tuple(sorted(new_label if label == wrong_label else label for label in needs.selector))
        terms = needs.nodes and tuple(NodeTerm(tuple(map(corrected, t.requirements)), t.names) for t in needs.nodes)
        return replace(item, spec=replace(needs, selector=selector, nodes=terms))

    message = f"{fix.new_key}={fix.new_value} in place of {fix.key}={fix.value}"
    return Proposal(Remedy(RemedyKind.SELECTOR, message, selector=fix), edit)


def lower_requests(rejections: NodeRejections, shortage: Shortage) -> Iterator[Ladder]:
    """Propose lower requests, with which all missing copies of the Pod may fit.

    1. Take the Nodes that only capacity keeps the Pod from, and those that have a copy already.
    2. For each resource, find the largest request at which enough copies fit, if the other requests stay.
    3. Add one option that lowers several requests at once, to what the nearest Node has free.
    4. Subtract the Pod's overhead, round down, and stay at or above the minimums of the LimitRanges.

    For example, three Pods request 4 cpu each, and two Nodes have 4 and 5 cpu free. The proposal starts at 2.5 cpu.
    """
    view = rejections.view
    item = rejections.item
    placed = np.zeros(len(view.columns), np.int64)
    for name, count in shortage.placed.items():
        placed[view.columns.row_of_name[name]] = count
    usable = ~rejections.for_other_than([*CAPACITY, _SPREAD]) | (placed > 0)
    # A single Pod that lacks capacity on no usable Node has another problem. Several copies may still fill the Nodes.
    if shortage.missing == 1 and not (usable & rejections.of(CAPACITY)).any():
        return
    requests = dict(rejections.checked_requests)
    # The copies that must fit at once. In a rollout, the `replacing` ones take the capacity that old Pods give up.
    wanted = shortage.missing - shortage.replacing + int(placed.sum())
    # If no Node has one of the resources at all, no lower request helps.
    if not requests.keys() <= view.columns.resources.keys():
        return
    # The copies that are placed already would get the lower request too.
    free_now = view.free()
    free = {
        name: (free_now[view.columns.resources[name]] + placed * amount)[usable] for name, amount in requests.items()
    }
    # For each resource, how many copies its free amount allows on each usable Node.
    copies = {name: np.clip(free[name] // amount, 0, wanted) for name, amount in requests.items()}
    # Each option has the new total request for one or more resources.
    options = []
    for name in sorted(requests.keys() - {PODS}):
        max_copies = np.minimum.reduce([count for other, count in copies.items() if other != name])
        largest = _largest(free[name], max_copies, wanted, requests[name])
        # Counting ignores the topology of a group and the rules between its Pods, so it is only an upper bound.
        # For several copies it may even allow the present request, which does not fit. So start just below that.
        options.append({name: min(largest, requests[name] - 1) if wanted > 1 else largest})
    options.append(_of_nearest_node(requests, free))
    overhead = dict(rejections.needs.asked.overhead)
    for option in options:
        without_overhead = {name: amount - overhead.get(name, 0) for name, amount in option.items()}
        rounded_down = {name: amount - amount % _unit(name) for name, amount in without_overhead.items()}
        if option and all(0 < amount < requests[name] for name, amount in option.items()):
            yield from _lowering(rounded_down, _minimums(item, shortage))


def _unit(resource: str) -> int:
    """Return the step by which a request is lowered.

    Nobody writes memory in single bytes, and the API server takes only whole huge pages.
    """
    if resource.startswith(_PAGES):
        return max(int(parse_quantity(resource.removeprefix(_PAGES)) or 1), 1)
    return 2**20 if resource in (MEMORY, EPHEMERAL_STORAGE) else 1


def _largest(free: Int64s, max_copies: Int64s, wanted: int, request: int) -> int:
    """Return the largest amount of one resource, up to `request`, with which `wanted` Pods fit.

    `free` has the free amount on each Node, and `max_copies` how many Pods the other resources allow there.
    """
    free = free[max_copies > 0]
    max_copies = max_copies[max_copies > 0]
    if wanted == 1 or not len(free):
        return min(int(free.max(initial=0)), request)
    amounts = range(1, min(int(free.max()), request) + 1)
    # The amounts start at 1, so the index of the first one that is too large equals the last one that fits.
    return bisect_left(amounts, True, key=lambda amount: np.clip(free // amount, 0, max_copies).sum() < wanted)


def _of_nearest_node(requests: Mapping[str, int], free: Mapping[str, Int64s]) -> dict[str, int]:
    """Return the free amount of each resource that is short on the nearest Node, or {} unless several are short.

    The nearest Node is the one whose scarcest resource covers the largest share of the request. If that Node has
    reached its limit of Pods, no lower request helps, and the result is {} too.
    """
    shares = np.minimum.reduce([free[name] / amount for name, amount in requests.items()])
    if not len(shares):
        return {}
    row = int(shares.argmax())
    short = {name: free[name].item(row) for name, amount in requests.items() if free[name].item(row) < amount}
    return short if len(short) > 1 and PODS not in short else {}


def _minimums(item: Item, shortage: Shortage) -> dict[str, int]:
    """Return the smallest requests that the LimitRanges of the Pod's namespace admit."""
    # An old dump lacks the number of containers. That of the images is never lower.
    containers = needs_of(item).running_containers or len(needs_of(item).images)
    least: dict[str, int] = {}
    for limit_range in shortage.cycle.view.index(Policies).of(LimitRange, item.namespace).values():
        for rule in entries(at(limit_range, "spec").get("limits")):
            # A minimum for containers applies to each of them.
            times = {"Pod": 1, "Container": containers}.get(str(rule.get("type")), 0)
            for name, amount in parsed(at(rule, "min")).items():
                least[name] = max(least.get(name, 0), ceil(amount) * times)
    return least


def _lowering(most: Mapping[str, int], least: Mapping[str, int]) -> Iterator[Ladder]:
    """Yield a ladder that lowers the first resource unit by unit, from its amount in `most` to that in `least`.

    Any other resource stays at its amount in `most`. Yields nothing if an amount is already below its minimum.
    """
    name = next(iter(most))
    if all(amount >= max(least.get(other, 0), 1) for other, amount in most.items()):
        lowest = max(least.get(name, 0), 1)
        descending = range(most[name], lowest - 1, -_unit(name))
        yield Ladder(descending, partial(_requesting, most))


def _requesting(most: Mapping[str, int], amounts: Sequence[int]) -> Proposal:
    """Propose the requests in `most`, with the last of `amounts` for the first resource."""
    first_resource = next(iter(most))
    lowered = {**most, first_resource: amounts[-1]}

    def edit(item: Item) -> Item:
        needs = needs_of(item)
        overhead = dict(needs.asked.overhead)
        totals = {name: amount + overhead.get(name, 0) for name, amount in lowered.items()}
        requests = tuple((name, min(amount, totals.get(name, amount))) for name, amount in item.requests)
        return replace(item, requests=requests, spec=replace(needs, asked=replace(needs.asked, requests=requests)))

    shown = " and ".join(f"{_to_write(name, amount)} {name}" for name, amount in lowered.items())
    return Proposal(Remedy(RemedyKind.REQUESTS, f"requests of at most {shown} per Pod", requests=lowered), edit)


def _to_write(resource: str, units: int) -> str:
    """Format a request exactly, because users copy it into a manifest. A long number also gets its rounded size."""
    exact = of_item(POD, resource, units)
    is_short = exact == needed(POD, resource, units)  # `needed` rounds only long numbers
    return exact if is_short else f"{exact} ({rounded(POD, resource, units)})"


def _yaml(fields: Mapping[str, str]) -> str:
    """Write a flow mapping without its empty fields. A value that YAML would not read as a string gets quotes."""
    pairs = (
        f"{key}: {value if _PLAIN.fullmatch(value) else json.dumps(value)}" for key, value in fields.items() if value
    )
    return f"{{{', '.join(pairs)}}}"
