"""What the machine needs to know about one kind of claim, and the implementation for volumes."""

from collections.abc import Iterator, Sequence
from typing import Final, Protocol

from berth_server.objects.assumptions import Assumption, ClaimKey
from berth_server.objects.writes import ObjectWrite, PatchObject
from testkit.builders import Json
from testkit.machine.claims.devices import Devices
from testkit.machine.cluster import Cluster, key_of, uid_of
from testkit.objects.volumes import (
    CLAIM,
    COMPLETED,
    SELECTED_NODE,
    STATIC,
    VOLUME,
    free_volume,
    mounts,
    provisioned,
    waiting_claim,
)
from testkit.pods import class_json

FOREIGN: Final = "foreign"


class Supply(Protocol):
    """One kind of claim. A unit is what at most one claim may have: a volume, or an exclusive device."""

    watches: Sequence[str]
    """The kinds of its objects. The first is that of the claims."""

    def begin(self, cluster: Cluster) -> None:
        """Create the classes."""
        ...

    def add_unit(self, cluster: Cluster, node: str) -> None:
        """Add a free unit on a Node."""
        ...

    def claim(self, name: str, *, variant: bool) -> Json:
        """Build a claim."""
        ...

    def uses(self, claim: str) -> Json:
        """Return the fields with which a Pod's spec uses a claim."""
        ...

    def act(self, cluster: Cluster) -> None:
        """Do all that the controllers and drivers have to do."""
        ...

    def interfere(self, cluster: Cluster, pick: int) -> None:
        """Make a change that another component may make at any time."""
        ...

    def assumed(self, assumption: Assumption) -> Sequence[str]:
        """Return the units of one of the server's assumptions."""
        ...

    def claim_of(self, write: ObjectWrite) -> ClaimKey | None:
        """Return the claim to which a write hands out units, or None if it hands out none."""
        ...

    def check_write(self, before: Json, after: Json, cluster: Cluster) -> None:
        """CLAIM: check that a write of the server gives no unit to a second claim."""
        ...

    def is_ready(self, cluster: Cluster, pod: Json, node: str, *, at: int) -> bool:
        """Whether the Pod's claims were ready for a Node at some version up to `at`."""
        ...

    def could_be_ready(self, cluster: Cluster, pod: Json, node: str) -> bool:
        """Whether a scheduler could make the Pod's claims ready for a Node."""
        ...


class Volumes:
    """Local volumes, two network volumes, and a class with a provisioner. See Supply."""

    watches = (CLAIM, VOLUME)

    def begin(self, cluster: Cluster) -> None:
        cluster.put(class_json(provisioner=STATIC))
        cluster.put(class_json("dynamic"))
        for name in ("anywhere-1", "anywhere-2"):
            cluster.put(free_volume(name))

    def add_unit(self, cluster: Cluster, node: str) -> None:
        cluster.put(free_volume(f"v{cluster.version}", on=[node]))

    def claim(self, name: str, *, variant: bool) -> Json:
        return waiting_claim(name, storage_class="dynamic" if variant else "standard")

    def uses(self, claim: str) -> Json:
        return {"volumes": mounts(claim)}

    def act(self, cluster: Cluster) -> None:
        claims = {uid_of(each): each for each in cluster.now(CLAIM).values()}
        for new in filter(None, map(provisioned, claims.values())):
            if key_of(new) not in cluster.now(VOLUME):
                cluster.put(new)
        for volume in cluster.now(VOLUME).values():
            claim = claims.pop(_owner(volume), None)
            if claim is not None and "volumeName" not in claim["spec"]:
                bound = {"metadata": {"annotations": {COMPLETED: "yes"}}, "spec": {"volumeName": key_of(volume)[1]}}
                cluster.edit(claim, bound)

    def interfere(self, cluster: Cluster, pick: int) -> None:
        """Another scheduler takes a free volume, a provisioner refuses a Node, or an object is merely touched."""
        free = [each for each in cluster.now(VOLUME).values() if not _owner(each)]
        things = [*cluster.now(VOLUME).values(), *cluster.now(CLAIM).values(), *free * 4]
        thing, patch = things[pick // 2 % len(things)], {}
        if pick % 2 and thing["kind"] == VOLUME and not _owner(thing):
            patch = {"spec": {"claimRef": {"namespace": "ns", "name": FOREIGN, "uid": FOREIGN}}}
        elif pick % 2 and thing["kind"] == CLAIM and provisioned(thing):
            patch = {"metadata": {"annotations": {SELECTED_NODE: None}}}
        cluster.edit(thing, patch)

    def assumed(self, assumption: Assumption) -> Sequence[str]:
        volume = getattr(assumption.value, "volume", "")
        return [volume] if volume else []

    def claim_of(self, write: ObjectWrite) -> ClaimKey | None:
        assert isinstance(write, PatchObject)
        return "ns", write.body["spec"]["claimRef"]["name"] if write.kind == VOLUME else write.name

    def check_write(self, before: Json, after: Json, cluster: Cluster) -> None:
        if before["kind"] == VOLUME:
            assert not _owner(before), f"CLAIM: {uid_of(before)} of {_owner(before)} is given to {_owner(after)}"
        else:
            assert not _selected(before), f"CLAIM: {uid_of(before)} is moved away from {_selected(before)}"

    def is_ready(self, cluster: Cluster, pod: Json, node: str, *, at: int) -> bool:
        past = (each.objects for each in cluster.revisions[CLAIM] if each.version <= at)
        claims = (claim for objects in past if (claim := objects.get(("ns", _claim_name(pod)))))
        volumes = filter(None, (cluster.at(VOLUME, at).get(("", each["spec"].get("volumeName"))) for each in claims))
        return any(_node(each) in (node, "") for each in volumes)

    def could_be_ready(self, cluster: Cluster, pod: Json, node: str) -> bool:
        claim = cluster.now(CLAIM).get(("ns", _claim_name(pod)))
        return claim is not None and any(each in (node, "") for each in self._nodes(cluster, claim))

    def _nodes(self, cluster: Cluster, claim: Json) -> Iterator[str]:
        """Yield the Nodes on which a claim has or could get a volume. An empty name means all."""
        volumes = cluster.now(VOLUME).values()
        if name := claim["spec"].get("volumeName"):
            yield _node(cluster.now(VOLUME)["", name])
        elif claim["spec"]["storageClassName"] == "dynamic":
            yield _selected(claim)
        else:
            yield from (_node(each) for each in volumes if not _owner(each))


def _owner(volume: Json) -> str:
    return str(volume["spec"].get("claimRef", {}).get("uid", ""))


def _selected(claim: Json) -> str:
    return str((claim["metadata"].get("annotations") or {}).get(SELECTED_NODE, ""))


def _node(volume: Json) -> str:
    """Return the only Node that reaches a volume, or an empty string if all do."""
    if "nodeAffinity" not in volume["spec"]:
        return ""
    return str(volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"][0])


def _claim_name(pod: Json) -> str:
    return str(pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"])


SUPPLIES: Final[dict[str, Supply]] = {"volumes": Volumes(), "devices": Devices()}
