"""The gate counts all that an upgrade creates against the quotas on objects."""

import msgspec
import pytest

from berth.application.values import put
from testkit.fakes.helm import HelmCluster, app, failure, revision, thing

REPLICA_SETS = "count/replicasets.apps"


def quota(resource, hard, used=0):
    return thing("ResourceQuota", "team", spec={"hard": {resource: str(hard)}}, status={"used": {resource: str(used)}})


def service(name, kind="ClusterIP", **spec):
    return thing("Service", name, spec={"type": kind, "ports": [{"port": 80}, {"port": 443}], **spec})


def findings(tried):
    return {one.title: "refusal" if one.refusal else "doubt" for one in tried if one.refusal or one.doubt}


def cluster_with(limit, old=(), **rest):
    earlier = put(app("ReplicaSet", "earlier"), ("metadata", "ownerReferences"), [{}])
    listed = {"ResourceQuota": [limit], "ReplicaSet": [earlier], "Service": [], "Secret": [], "ControllerRevision": []}
    return HelmCluster([limit, *old], listed=listed, **rest)


TWO = [service("a"), service("b")]
STORED_RELEASE = "Secret sh.helm.release.v1.r.v2"
CASES = {
    "room-for-both": (quota("services", 2), [], TWO, {}),
    "room-for-one": (quota("services", 1), [], TWO, {"Service b": "refusal"}),
    "long-name": (quota("count/services", 1), [], TWO, {"Service b": "refusal"}),
    "unchanged-above-the-limit": (quota("services", 1, 2), TWO, TWO, {}),
    "deleted-too-late": (quota("services", 1, 1), TWO[:1], TWO[1:], {"Service b": "refusal"}),
    "node-ports": (quota("services.nodeports", 1), [], [service("a", "NodePort")], {"Service a": "refusal"}),
    "no-node-ports": (
        quota("services.nodeports", 0),
        [],
        [service("a", "LoadBalancer", allocateLoadBalancerNodePorts=False)],
        {},
    ),
    "balancer": (quota("services.loadbalancers", 0), [], [service("a", "LoadBalancer")], {"Service a": "refusal"}),
    "helms-secret": (quota("secrets", 1, 1), [], [], {STORED_RELEASE: "refusal"}),
    "after-helms-secret": (quota("secrets", 2, 1), [], [thing("Secret")], {"Secret data": "refusal"}),
    "replica-set": (quota(REPLICA_SETS, 1, 1), [app(image="old")], [app()], {"Deployment web": "refusal"}),
    "rollback": (quota(REPLICA_SETS, 1, 1), [app()], [app(image="earlier")], {}),
    "revision": (quota("count/controllerrevisions.apps", 0), [], [app("StatefulSet")], {"StatefulSet web": "refusal"}),
}


@pytest.mark.parametrize(("limit", "old", "new", "want"), CASES.values(), ids=CASES)
async def test_new_objects_count_together(limit, old, new, want):
    assert findings(await cluster_with(limit, old).upgrade(revision(2, [limit, *new]))) == want


@pytest.mark.parametrize(("resource", "want"), [("services", {"Service a": "doubt"}), (REPLICA_SETS, {})])
async def test_only_a_controller_waits_for_a_raised_quota(resource, want):
    tried = await cluster_with(quota(resource, 0)).upgrade(revision(2, [quota(resource, 5), service("a"), app()]))
    assert findings(tried) == want


async def test_quotas_that_cannot_be_listed_are_a_doubt():
    cluster = cluster_with(quota("secrets", 9), served={"/resourcequotas": failure("forbidden")})
    assert findings(await cluster.upgrade(revision(2, TWO))) == {STORED_RELEASE: "doubt"}


@pytest.mark.parametrize(
    ("kib", "want"), [(900, {}), (1024, {STORED_RELEASE: "doubt"}), (1200, {STORED_RELEASE: "refusal"})]
)
async def test_the_release_must_fit_into_a_secret(kib, want):
    release = msgspec.structs.replace(revision(2, []), stored_bytes=kib * 1024)
    assert findings(await HelmCluster().upgrade(release)) == want
