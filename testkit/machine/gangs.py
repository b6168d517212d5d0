"""GANG and WAKE checks for group trees, based on the JSON in a replica's view. Must not use `berth_server.groups`."""

from collections import Counter
from collections.abc import Iterator, Sequence

from berth_server.state.reservations import Reservation
from testkit.builders import Json
from testkit.machine.cluster import key_of, uid_of
from testkit.machine.kinds import ENDED, is_waiting, seat_of
from testkit.machine.replica import Replica
from testkit.oracle import groups as oracle


def check_gang(replica: Replica, held: Sequence[Reservation]) -> None:
    """GANG: each placed group and its ancestors reach their minimum, within one domain if they have a topology key."""
    assert held, "GANG: a decision that places nobody"
    items, places = replica.view(replica.kind.items), _places(replica)
    placed = {replica.kind.group(items[each.item.namespace, each.item.name]) for each in held}
    concerned = [
        group for root in _trees(replica) for group in _walk(root) if placed & {each.name for each in _walk(group)}
    ]
    assert placed <= {group.name for group in concerned}, f"GANG: one of {sorted(placed)} is in no tree"
    for group in concerned:
        assert _has_minimum(group), f"GANG: {group.name} got room for less than its minimum of {group.minimum}"
        if group.key:
            domains = {
                places[seat].labels.get(group.key, "") if seat in places else "" for seat in oracle._running(group)
            }
            assert len(domains) == 1, f"GANG: {group.name} is in {sorted(domains)}"
            assert domains != {""}, f"GANG: {group.name} is in no domain"


def placeable_trees(replica: Replica) -> list[str]:
    """Return the names of the roots for which the oracle would place a member now."""
    trees = [root for root in _trees(replica) if oracle._members(root) and _is_monotone(root)]
    # A running member that is being cancelled does not complete its group. The oracle does not model that.
    kind, items = replica.kind, replica.view(replica.kind.items).values()
    leaving = {kind.group(each) for each in items if seat_of(kind, each) and each["spec"].get("cancelRequested")}
    trees = [root for root in trees if leaving.isdisjoint(each.name for each in _walk(root))]
    places = _places(replica) if trees else {}
    return [root.name for root in trees if oracle.decide(places, root)]


def _is_monotone(root: oracle.Group) -> bool:
    """Whether less capacity can never help. It can if one child's choice of domain decides whether the next fits."""
    if isinstance(root, oracle.PodGroup):
        return True
    return len(root.children) == 1 or not any(child.key for child in root.children)


def _has_minimum(group: oracle.Group) -> bool:
    has = len(group.running) if isinstance(group, oracle.PodGroup) else sum(map(_has_minimum, group.children))
    return has >= group.minimum


def _walk(group: oracle.Group) -> list[oracle.Group]:
    return [group] if isinstance(group, oracle.PodGroup) else [group, *group.children]


def _trees(replica: Replica) -> Iterator[oracle.Group]:
    leaves = sorted(replica.view("PodGroup").values(), key=key_of)

    def children(parent: str | None) -> list[oracle.PodGroup]:
        return [_leaf(replica, each) for each in leaves if each["spec"].get("parentCompositePodGroupName") == parent]

    yield from children(None)
    for (_, name), root in replica.view("CompositePodGroup").items():
        minimum = root["spec"]["schedulingPolicy"]["gang"]["minGroupCount"]
        yield oracle.CompositePodGroup(name, minimum, children(name), _key(root))


def _leaf(replica: Replica, group: Json) -> oracle.PodGroup:
    kind, name = replica.kind, key_of(group)[1]
    reserved = {uid_of(item): seat for item, seat in replica.reserved()}
    waiting, seats = [], []
    for item in replica.view(kind.items).values():
        if kind.group(item) != name or item["status"]["phase"] in ENDED:
            continue
        if seat := kind.assigned(item) or reserved.get(uid_of(item)):
            seats.append(seat)
        elif is_waiting(kind, item):
            waiting.append(oracle.Member(uid_of(item), kind.requests(item)))
    minimum = group["spec"]["schedulingPolicy"].get("gang", {}).get("minCount", 1)
    return oracle.PodGroup(name, minimum, waiting, seats, _key(group))


def _key(group: Json) -> str:
    constraints = group["spec"].get("schedulingConstraints")
    return str(constraints["topology"][0]["key"]) if constraints else ""


def _places(replica: Replica) -> dict[str, oracle.Place]:
    kind, places = replica.kind, {}
    for seat, candidate in replica.candidates().items():
        used: Counter[str] = Counter()
        for item in replica.view(kind.items).values():
            if seat_of(kind, item) == seat:
                used.update(kind.requests(item))
        capacity = kind.capacity(candidate) if kind.takes_members(candidate) else {}
        places[seat] = oracle.Place(seat, capacity, used, candidate["metadata"]["labels"])
    return places
