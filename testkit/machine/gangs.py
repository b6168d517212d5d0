"""GANG, PART and WAKE checks for group trees, on the JSON in a replica's view. Must not use `berth_server.groups`."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import product

from berth_server.state.reservation_records import Reservation
from testkit.builders import Json
from testkit.groups.declared_gangs import MIN_COUNT, SOURCES, TOPOLOGY_KEY
from testkit.groups.group_objects import pod_group
from testkit.machine.cluster import key_of, uid_of
from testkit.machine.kinds import ENDED, is_cancelled, is_waiting, seat_of
from testkit.machine.replica import Replica
from testkit.oracle import groups as oracle
from testkit.oracle.ask import is_session


def check_gang(replica: Replica, held: Sequence[Reservation]) -> None:
    """Check a decision for a tree.

    GANG: each placed group and its ancestors reach their minimum, within one domain if they have a topology key.
    PART: they reach it without the members that are leaving. So no decision leaves a gang with a part of its minimum,
    and two gangs cannot each hold a part of what the other needs.
    """
    assert held, "GANG: a decision that places nobody"
    items, places = replica.view(replica.kind.items), _places(replica)
    placed = {replica.kind.group(items[each.item.namespace, each.item.name]) for each in held}
    concerned = _above(_trees(replica), placed)
    assert placed <= {group.name for group in concerned}, f"GANG: one of {sorted(placed)} is in no tree"
    for group in _above(_trees(replica, with_leaving=True), placed):
        assert _has_minimum(group), f"GANG: {group.name} got room for less than its minimum of {group.minimum}"
    for group in concerned:
        assert _has_minimum(group), f"PART: {group.name} holds only a part once its leaving members are gone"
        if group.key:
            domains = {
                places[seat].labels.get(group.key, "") if seat in places else "" for seat in oracle._running(group)
            }
            assert len(domains) == 1, f"GANG: {group.name} is in {sorted(domains)}"
            assert domains != {""}, f"GANG: {group.name} is in no domain"


def placeable_trees(replica: Replica) -> list[str]:
    """Return the names of the roots for which the oracle would place a member now."""
    trees = [root for root in _trees(replica, whole_waves=True) if oracle._members(root) and _is_monotone(root)]
    places = _places(replica) if trees else {}
    return [root.name for root in trees if oracle.decide(places, root)]


def declared_groups(replica: Replica) -> dict[str, Json | None]:
    """Return the gangs that Pods declare, each as the equivalent PodGroup, or as None if its own is missing."""
    groups: dict[str, Json | None] = {}
    pods = replica.view("Pod").values() if replica.kind.items == "Pod" else ()
    for pod, source in product(pods, SOURCES):
        name = source.group_of(pod)
        if not name or ("ns", name) in replica.view("PodGroup"):
            continue
        groups[name] = None
        if declaring := replica.view(source.kind).get(("ns", name)) if source.api_version else pod:
            annotations = declaring["metadata"]["annotations"]
            minimum = declaring["spec"].get("minMember") or int(annotations[MIN_COUNT])
            groups[name] = pod_group(name, minimum, key=annotations.get(TOPOLOGY_KEY, ""))
    return groups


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


def _above(trees: Iterable[oracle.Group], names: set[str]) -> list[oracle.Group]:
    """Return the named groups and their ancestors."""
    return [group for root in trees for group in _walk(root) if names & {each.name for each in _walk(group)}]


def _trees(replica: Replica, *, with_leaving: bool = False, whole_waves: bool = False) -> Iterator[oracle.Group]:
    """Yield the trees, with each PodGroup's minimum reduced by its succeeded members.

    With `whole_waves`, these only make up for members that do not exist.
    """
    leaves = sorted([*replica.view("PodGroup").values(), *filter(None, declared_groups(replica).values())], key=key_of)

    def children(parent: str | None) -> list[oracle.PodGroup]:
        below = (each for each in leaves if each["spec"].get("parentCompositePodGroupName") == parent)
        return [_leaf(replica, each, with_leaving=with_leaving, whole_waves=whole_waves) for each in below]

    yield from children(None)
    for (_, name), root in replica.view("CompositePodGroup").items():
        minimum = root["spec"]["schedulingPolicy"]["gang"]["minGroupCount"]
        yield oracle.CompositePodGroup(name, minimum, children(name), _key(root))


def _leaf(replica: Replica, group: Json, *, with_leaving: bool, whole_waves: bool) -> oracle.PodGroup:
    kind, name = replica.kind, key_of(group)[1]
    reserved = {uid_of(item): seat for item, seat in replica.reserved()}
    waiting, seats, succeeded = [], [], _recorded(group)
    for item in (each for each in replica.view(kind.items).values() if kind.group(each) == name):
        seat, is_deleted = kind.assigned(item) or reserved.get(uid_of(item)), "deletionTimestamp" in item["metadata"]
        if item["status"]["phase"] in ENDED:
            succeeded |= {key_of(item)[1]} if item["status"]["phase"] == "Succeeded" and not is_deleted else set()
        elif is_deleted or is_cancelled(item) or (seat and seat not in replica.candidates()):
            seats += [seat] if seat and with_leaving else []
        elif seat:
            seats.append(seat)
            succeeded.discard(key_of(item)[1])
        elif is_waiting(kind, item):
            waiting.append(oracle.Member(uid_of(item), kind.requests(item)))
            succeeded.discard(key_of(item)[1])
    minimum = group["spec"]["schedulingPolicy"].get("gang", {}).get("minCount", 1)
    minimum = max(minimum - len(succeeded), min(minimum, len(waiting) + len(seats)) if whole_waves else 0)
    return oracle.PodGroup(name, minimum, waiting, seats, _key(group))


def _recorded(group: Json) -> set[str]:
    """Return the names of the succeeded members that a PodGroup's status lists."""
    conditions = group.get("status", {}).get("conditions", ())
    messages = [each["message"] for each in conditions if each["type"] == "berth.dev/MembersSucceeded"]
    return {name for message in messages for name in message.partition(": ")[2].split(",")}


def _key(group: Json) -> str:
    constraints = group["spec"].get("schedulingConstraints")
    return str(constraints["topology"][0]["key"]) if constraints else ""


def _places(replica: Replica) -> dict[str, oracle.Place]:
    kind, places = replica.kind, {}
    for seat, candidate in replica.candidates().items():
        used: Counter[str] = Counter()
        seated = [item for item in replica.view(kind.items).values() if seat_of(kind, item) == seat]
        for item in seated:
            used.update(kind.requests(item))
        is_open = kind.takes_members(candidate) and not any(map(is_session, seated))
        capacity = kind.capacity(candidate) if is_open else {}
        places[seat] = oracle.Place(seat, capacity, used, candidate["metadata"]["labels"])
    return places
