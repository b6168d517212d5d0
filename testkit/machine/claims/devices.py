"""Exclusive devices for the machine of claims."""

from collections.abc import Sequence

from berth_server.objects.assumptions import Assumption, ClaimKey
from berth_server.objects.writes import ObjectWrite, PatchObject
from testkit.builders import Json
from testkit.machine.cluster import Cluster, uid_of
from testkit.objects.devices import (
    CLAIM,
    DRIVER,
    FINALIZER,
    device_claim,
    device_class,
    device_slice,
    given_twice,
    results_of,
    uses,
)

SLICE = "ResourceSlice"


class Devices:
    """Pools of one device each. Every third device has a binding condition. See Supply."""

    watches = (CLAIM, SLICE)

    def begin(self, cluster: Cluster) -> None:
        cluster.put(device_class(selectors=[]))

    def add_unit(self, cluster: Cluster, node: str) -> None:
        slow = {"bindingConditions": ["Ready"], "bindingFailureConditions": ["Failed"]}
        count = len(cluster.now(SLICE))
        cluster.put(device_slice(f"p{count}", where={"nodeName": node}, **(slow if count % 3 == 1 else {})))

    def claim(self, name: str, *, variant: bool) -> Json:
        return device_claim(name, 1 + variant)

    def uses(self, claim: str) -> Json:
        return {"resourceClaims": uses(claim)}

    def act(self, cluster: Cluster) -> None:
        """The controller manager removes consumers that are gone, and the driver reports its devices ready."""
        pods = {uid_of(each) for each in cluster.now("Pod").values()}
        for claim in list(cluster.now(CLAIM).values()):
            status = claim.get("status") or {}
            left = [each for each in _consumers(claim) if each["uid"] in pods]
            if left != _consumers(claim):
                freed = dict.fromkeys(("allocation", "devices", "reservedFor"))
                cluster.edit(claim, {"status": {"reservedFor": left} if left else freed})
            elif _is_slow(claim) and "devices" not in status:
                cluster.edit(claim, {"status": {"devices": _reports(claim, "Ready")}})

    def interfere(self, cluster: Cluster, pick: int) -> None:
        """A device fails before it is ready, or an object is merely touched."""
        things = [*cluster.now(CLAIM).values(), *cluster.now(SLICE).values()]
        thing = things[pick // 2 % len(things)]
        fails = pick % 2 and _is_slow(thing) and "devices" not in thing["status"]
        cluster.edit(thing, {"status": {"devices": _reports(thing, "Failed")}} if fails else {})

    def assumed(self, assumption: Assumption) -> Sequence[str]:
        """None: an assumption can outlast the allocation that it repeats, so `check_write` checks the cluster."""
        return []

    def claim_of(self, write: ObjectWrite) -> ClaimKey | None:
        allocates = isinstance(write, PatchObject) and write.body.get("status", {}).get("allocation")
        return (write.namespace, write.name) if allocates else None

    def check_write(self, before: Json, after: Json, cluster: Cluster) -> None:
        twice = given_twice(cluster.now(CLAIM).values())
        assert not twice, f"CLAIM: {twice} is in two claims after a write of {uid_of(after)}"
        old, new = results_of(before), results_of(after)
        assert not (old and new) or old == new, f"CLAIM: the allocation of {uid_of(after)} is replaced"
        assert not new or FINALIZER in after["metadata"]["finalizers"], f"CLAIM: {uid_of(after)} is not protected"
        bound = {uid_of(each) for each in cluster.now("Pod").values() if "nodeName" in each["spec"]}
        lost = {each["uid"] for each in _consumers(before)} - {each["uid"] for each in _consumers(after)}
        assert not lost & bound, f"CLAIM: {lost & bound} is bound and loses {uid_of(after)}"

    def is_ready(self, cluster: Cluster, pod: Json, node: str, *, at: int) -> bool:
        past = (each.objects.get(_claim_key(pod)) for each in cluster.revisions[CLAIM] if each.version <= at)
        return any(
            _node(claim) == node
            and any(each["uid"] == uid_of(pod) for each in _consumers(claim))
            and (not _is_slow(claim) or claim["status"].get("devices") == _reports(claim, "Ready"))
            for claim in filter(None, past)
        )

    def could_be_ready(self, cluster: Cluster, pod: Json, node: str) -> bool:
        claim = cluster.now(CLAIM).get(_claim_key(pod))
        if claim is None:
            return False
        if results_of(claim):
            return _node(claim) == node and claim["status"].get("devices") != _reports(claim, "Failed")
        taken = {result["pool"] for each in cluster.now(CLAIM).values() for result in results_of(each)}
        pools = {name for (_, name), each in cluster.now(SLICE).items() if each["spec"]["nodeName"] == node}
        return bool(len(pools - taken) >= claim["spec"]["devices"]["requests"][0]["exactly"]["count"])


def _claim_key(pod: Json) -> ClaimKey:
    return "ns", pod["spec"]["resourceClaims"][0]["resourceClaimName"]


def _consumers(claim: Json) -> list[Json]:
    return list((claim.get("status") or {}).get("reservedFor", ()))


def _is_slow(claim: Json) -> bool:
    return any("bindingConditions" in each for each in results_of(claim))


def _reports(claim: Json, condition: str) -> list[Json]:
    conditions = [{"type": condition, "status": "True"}]
    return [{"driver": DRIVER, "pool": e["pool"], "device": "d0", "conditions": conditions} for e in results_of(claim)]


def _node(claim: Json) -> str:
    terms = claim["status"]["allocation"]["nodeSelector"]["nodeSelectorTerms"] if results_of(claim) else ()
    return next((str(each["matchFields"][0]["values"][0]) for each in terms), "")
