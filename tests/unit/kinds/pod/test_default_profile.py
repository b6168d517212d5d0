"""Default spreading, declared features, and values that only a stored Pod can have."""

import math
from collections import Counter
from dataclasses import replace
from itertools import combinations

import msgspec
import numpy as np
import pytest

from berth_server.config.file import PluginConfig
from berth_server.framework.enabled_plugins import ProfileError
from berth_server.framework.engine import Engine
from berth_server.framework.profile import build
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluators import fill_rows
from berth_server.groups.algorithm.member_classes import MemberClasses
from berth_server.groups.algorithm.sort_keys import IncomparableError
from berth_server.kinds.pod.model.features import required_features
from berth_server.kinds.pod.model.objects import PodSpec
from berth_server.kinds.pod.model.pod_item import item_of
from berth_server.kinds.pod.model.pod_selectors import ReplicaSet, ReplicationController, ServiceResource, StatefulSet
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kinds.pod.plugins.default_spread import spread_caveats
from berth_server.kinds.pod.plugins.pod_topology_spread import PodTopologySpread
from berth_server.objects.item import Stage
from berth_server.objects.related import FORBIDDEN, Related
from berth_server.state.trial import Trial
from testkit.objects.decoded import decoded_pod, node, pod, reasons, state_of
from testkit.property.group_worlds import PODS

ZONE = "topology.kubernetes.io/zone"
WEB = {"app": "web"}
SELECTOR = {"matchLabels": WEB}
SOFT = {"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
EVEN, PILED = {"a": 2, "b": 2, "c": 2}, {"a": 6}


def selecting(struct, selector, namespace="ns"):
    return msgspec.convert(
        {"metadata": {"name": "web", "namespace": namespace}, "spec": {"selector": selector}}, struct
    )


def owner(kind, version="apps/v1", **more):
    return {"apiVersion": version, "kind": kind, "name": "web", "controller": True, **more}


def replica(name, reference=None):
    metadata = {"name": name, "uid": name, "namespace": "ns", "labels": WEB}
    metadata["ownerReferences"] = [reference] if reference else []
    spec = {"containers": [{"resources": {"requests": {"cpu": "250m", "memory": "512Mi"}}}]}
    return item_of(decoded_pod({"metadata": metadata, "spec": spec}))


def profile(**arguments):
    return build("default", [PluginConfig("PodTopologySpread", arguments=arguments, path="p")], PLUGINS)


def placed(objects, reference=None, **arguments):
    """Place six replicas on three Nodes, of which a is the emptiest."""
    room = {"cpu": "16", "memory": "64Gi"}
    load = [{"resources": {"requests": {"cpu": "4", "memory": "16Gi"}}}]
    others = [replace(pod(name, on=name, containers=load), labels={}) for name in "bc"]
    state = state_of(*(node(name, labels={ZONE: name}, room=room) for name in "abc"), *others, *objects)
    engine, found = Engine(profile(**arguments)), Counter()
    for number in range(6):
        item = replica(f"web-{number}", reference)
        name = "abc"[engine.decide(engine.cycle(item, state.view(item))).row]
        state.put_item(replace(item, stage=Stage.ACTIVE, assigned_name=name))
        found[name] += 1
    return found


@pytest.mark.parametrize(
    ("objects", "reference", "want"),
    [
        pytest.param([], None, PILED, id="bare Pods"),
        pytest.param([selecting(ServiceResource, WEB)], None, EVEN, id="Service"),
        pytest.param([selecting(ServiceResource, WEB, "other")], None, PILED, id="Service of another namespace"),
        pytest.param([selecting(ServiceResource, WEB | {"x": "y"})], None, PILED, id="Service of other Pods"),
        pytest.param(
            [selecting(ServiceResource, WEB), selecting(ServiceResource, {"x": "y"})], None, PILED, id="Service changed"
        ),
        pytest.param([selecting(ReplicaSet, SELECTOR)], owner("ReplicaSet"), EVEN, id="ReplicaSet"),
        pytest.param([selecting(ReplicaSet, SELECTOR)], None, PILED, id="ReplicaSet that is not the owner"),
        pytest.param([selecting(StatefulSet, SELECTOR)], owner("StatefulSet"), EVEN, id="StatefulSet"),
        pytest.param([selecting(StatefulSet, SELECTOR)], owner("StatefulSet", "x.io/v1"), PILED, id="another group"),
        pytest.param([selecting(ReplicationController, WEB)], owner("ReplicationController", "v1"), EVEN, id="RC"),
        pytest.param([], owner("ReplicaSet"), PILED, id="unknown owner"),
        pytest.param([], owner("ReplicaSet", selector=SELECTOR), EVEN, id="manifest"),
    ],
)
def test_default_spreading(objects, reference, want):
    assert placed(objects, reference) == want


@pytest.mark.parametrize("zones", ["xxx", "xyz", "xxyyy", "xxxyyzz"])
def test_the_spread_weight_counts_only_zones_with_a_feasible_node(zones):
    nodes = [node(f"n{row}", labels={ZONE: zone}) for row, zone in enumerate(zones)]
    running = [replace(replica(f"web-{number}"), stage=Stage.ACTIVE, assigned_name="n0") for number in range(10)]
    item, plugin = replica("asked"), PodTopologySpread([SOFT])
    view = state_of(*nodes, *running, selecting(ServiceResource, WEB)).view(item)
    for size in range(len(zones)):
        for others in combinations(range(1, len(zones)), size):
            rows = np.array([0, *others])
            weight = math.log(len({zones[row] for row in rows}) + 2)
            assert plugin.score(plugin.prepare(item, view), view, rows)[0] == round(len(running) * weight), rows


@pytest.mark.parametrize(
    ("constraints", "want"), [([], PILED), ([SOFT], EVEN), ([SOFT | {"topologyKey": "rack"}], PILED)]
)
def test_a_profile_replaces_the_defaults(constraints, want):
    assert placed([selecting(ServiceResource, WEB)], defaultConstraints=constraints) == want


@pytest.mark.parametrize(
    "bad",
    ["zone", [SOFT | {"maxSkew": 0}], [SOFT | {"labelSelector": {}}], [SOFT | {"whenUnsatisfiable": "Never"}]],
)
def test_bad_default_constraints_are_named(bad):
    with pytest.raises(ProfileError, match=r"^p\.arguments\.defaultConstraints"):
        profile(defaultConstraints=bad)


def test_members_of_a_service_are_counted_at_once_and_placed_one_by_one():
    state = state_of(node("a", room={"cpu": "500m"}), node("b", room={"cpu": "250m"}), selecting(ServiceResource, WEB))
    members = [replace(replica(name), labels=WEB | {"index": name}) for name in "0123"]
    shapes = MemberClasses(PlacementContext(state, {"Pod": Engine(profile())}, PODS, Trial(state)), members[0])
    assert all(map(shapes.add, members))
    assert fill_rows(shapes, slice(None))[0].tolist() == [2, 1]
    with pytest.raises(IncomparableError):
        shapes.distinct[0].sort_keys.of_rows(np.arange(2))


@pytest.mark.parametrize("kind", ["Service", "ReplicaSet"])
def test_a_missing_right_is_a_caveat(kind):
    state, item = state_of(node("a")), replica("web", owner("ReplicaSet"))
    state.put_related(Related(item.pool, FORBIDDEN, "", kind, "", 0, None))
    want = f"PodTopologySpread (cannot list {kind.lower()}s; affects scores only)"
    assert list(spread_caveats(item, state.view(item))) == [want]


@pytest.mark.parametrize(
    ("spec", "want"),
    [
        ({"hostNetwork": True, "containers": [{"volumeMounts": [{"name": "a"}], "securityContext": {}}]}, ""),
        ({"hostNetwork": True, "hostUsers": False}, "UserNamespacesHostNetworkSupport"),
        ({"podNetwork": "Isolated"}, "NetworkIsolatedPods"),
        ({"resources": {"limits": {"pids": "9"}}}, "PerPodPIDLimit"),
        ({"securityContext": {"seccompProfile": {"type": "OCI"}}}, "SecurityProfileOCI"),
        ({"initContainers": [{"hostCgroupNamespace": False}]}, "CgroupNamespacesSupport"),
        ({"containers": [{"securityContext": {"cgroupOptions": {"mountMode": "ReadOnly"}}}]}, "CgroupOptions"),
        ({"containers": [{"volumeMounts": [{"bindMountOptions": ["noexec"]}]}]}, "VolumeBindMountOptions"),
        (
            {"volumes": [{"projected": {"sources": [{"podCertificate": {"keyType": "MLDSA44"}}]}}]},
            "PodCertificateMLDSA",
        ),
    ],
)
def test_required_features(spec, want):
    assert required_features(msgspec.convert(spec, PodSpec)) == set(want.split())


@pytest.mark.parametrize(
    ("operator", "bound", "value", "want"),
    [
        ("Gt", "5", "6", ""),
        ("Gt", "6", "6", "UntoleratedTaint"),
        ("Lt", "0", "-1", ""),
        ("Gt", "5", "06", "UntoleratedTaint"),
    ],
)
def test_numeric_tolerations(operator, bound, value, want):
    state = state_of(node("a", taints=[{"key": "k", "value": value, "effect": "NoSchedule"}]))
    assert reasons(state, pod(tolerations=[{"key": "k", "operator": operator, "value": bound}])) == {"a": want}


def test_an_unusable_term_fails_only_itself():
    unusable = {"matchExpressions": [{"key": "kernel", "operator": "Gt", "values": ["5.10"]}]}
    ssd = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [unusable, ssd]}}
    item = pod(affinity={"nodeAffinity": required})
    state = state_of(node("a", labels={"disk": "ssd"}), node("b", labels={"kernel": "6"}))
    assert (item.spec.fault, reasons(state, item)) == (None, {"a": "", "b": "NodeAffinity"})


@pytest.mark.parametrize(
    ("stored", "want"), [([], "app=web"), ([{"key": "app", "operator": "In", "values": ["old"]}], "app=old")]
)
def test_match_label_keys_are_merged_once(stored, want):
    term = {"topologyKey": ZONE, "labelSelector": {"matchExpressions": stored}, "matchLabelKeys": ["app"]}
    item = pod(affinity={"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
    assert str(item.spec.affinities.required[0].selector) == want
