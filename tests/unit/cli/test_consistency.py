"""Every command that can answer a question gives the same answer, also when claims, groups and changes meet."""

import json
import sys

import pytest

from berth.cli.connection.session import Session
from testkit.builders import as_submitted
from testkit.cli import Cluster
from testkit.groups.group_objects import RACK, member_pod, pod_group
from testkit.objects.devices import allocated, claim_template, device_claim, device_class, device_slice, from_template
from testkit.objects.volumes import COMPLETED, HOSTNAME, STATIC, free_volume, mounts, waiting_claim
from testkit.pods import class_json, node_json, pod_json, storage_json

VERBS = ["why", "plan --dry-run", "simulate", "preempt --dry-run"]
CLAIM = waiting_claim("any")["spec"]
EPHEMERAL = [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": CLAIM}}}]
MEMBER = {"schedulingGroup": {"podGroupName": "g"}}


def controller(kind, replicas, pod, **spec):
    template = {"spec": pod_json(**pod)["spec"]}
    spec |= {"replicas": replicas, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "db"}, "spec": spec}


def stateful_set(replicas, **pod):
    return controller("StatefulSet", replicas, pod, volumeClaimTemplates=[{"metadata": {"name": "v"}, "spec": CLAIM}])


def bound(claim, on):
    """Return a claim and the local volume that it is bound to."""
    stored = waiting_claim(claim, volumeName=claim) | {"status": {"phase": "Bound"}}
    stored["metadata"]["annotations"] = {COMPLETED: "yes"}
    volume = free_volume(claim, on=[on], claimRef={"namespace": "ns", "name": claim}) | {"status": {"phase": "Bound"}}
    return stored, volume


def fits(cluster, verb, *files):
    done = cluster.ask(*verb.split(), "-f", "-", "--exit-code", text="".join(map(json.dumps, map(as_submitted, files))))
    assert done.exit_code in (0, 3), done.output
    return done.exit_code == 0


def simulated(cluster, line, *files):
    text = "".join(map(json.dumps, map(as_submitted, files)))
    return json.loads(
        cluster.ask("simulate", *line.split(), *["-f", "-"] * bool(files), "-o", "json", text=text).stdout
    )


def two_attachments(folder, *more):
    drivers = [{"name": "disk", "nodeID": "n1", "allocatable": {"count": 2}}]
    return Cluster(
        folder, node_json("n1", cpu="8"), class_json(), storage_json("CSINode", "n1", spec={"drivers": drivers}), *more
    )


@pytest.mark.one_in(3)
@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.parametrize("size", [2, 3], ids=["at-the-limit", "over-the-limit"])
@pytest.mark.parametrize(
    "members",
    [
        pytest.param(lambda size: [controller("Deployment", size, {"volumes": EPHEMERAL, **MEMBER})], id="ephemeral"),
        pytest.param(lambda size: [stateful_set(size, **MEMBER)], id="stateful"),
        pytest.param(lambda size: [member_pod(f"m{at}", volumes=EPHEMERAL) for at in range(size)], id="pods"),
    ],
)
def test_the_new_claims_of_a_gang_share_the_attach_limit(tmp_path, verb, size, members):
    assert fits(two_attachments(tmp_path), verb, pod_group("g", size), *members(size)) is (size == 2)


def test_copies_of_a_pod_share_the_attach_limit(tmp_path):
    pod, claim = pod_json("p", on="n1", volumes=EPHEMERAL), waiting_claim("p-v")
    (result,) = simulated(two_attachments(tmp_path, pod, claim), "pod/p --count max")["results"]
    assert (result["placed"], result["reason"]) == (1, "TooManyVolumes")


@pytest.mark.one_in(5)
@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.parametrize("spec", [{}, MEMBER], ids=["alone", "gang"])
@pytest.mark.parametrize(
    ("cpu", "free", "want"),
    [
        pytest.param("8", [], True, id="no-other-volumes"),
        pytest.param("1", [free_volume(name, on=["n2"]) for name in "ab"], False, id="on-a-small-node"),
    ],
)
def test_a_stateful_set_gets_its_retained_claims(tmp_path, verb, spec, cpu, free, want):
    retained = (*bound("v-db-0", "n1"), *bound("v-db-1", "n1"))
    cluster = Cluster(
        tmp_path, node_json("n1", cpu=cpu), node_json("n2", cpu="8"), class_json(provisioner=STATIC), *retained, *free
    )
    assert fits(cluster, verb, *[pod_group("g", 2)] * bool(spec), stateful_set(2, **spec)) is want


@pytest.mark.parametrize(
    ("change", "free", "want"),
    [
        pytest.param("", [], {}, id="no-free-volume"),
        pytest.param("", [free_volume("a", on=["n2"])], {"n2": 1}, id="a-free-volume"),
        pytest.param("--without pod/db-0", [], {"n1": 1}, id="a-deleted-replica"),
    ],
)
def test_more_replicas_do_not_take_the_claims_of_running_ones(tmp_path, change, free, want):
    running = (pod_json("db-0", on="n1", volumes=mounts("v-db-0")), *bound("v-db-0", "n1"))
    cluster = Cluster(
        tmp_path, node_json("n1", cpu="8"), node_json("n2", cpu="8"), class_json(provisioner=STATIC), *running, *free
    )
    (result,) = simulated(cluster, f"--count max {change}", stateful_set(1))["results"]
    assert {each["candidate"]: each["count"] for each in result.get("placements", ())} == want


@pytest.mark.parametrize("verb", ["why", "simulate", "preempt --dry-run"])  # plan evaluates a member by itself
@pytest.mark.parametrize("cpu", ["1", "2"], ids=["its-rack-is-full", "its-rack-has-room"])
def test_a_single_member_fits_only_where_its_group_may_go(tmp_path, verb, cpu):
    nodes = node_json("n1", cpu=cpu, labels={RACK: "a"}), node_json("n2", cpu="8", labels={RACK: "b"})
    cluster = Cluster(tmp_path, *nodes, pod_group("g", 2, key=RACK), member_pod("m0", on="n1"))
    assert fits(cluster, verb, member_pod("m1")) is (cpu == "2")


@pytest.mark.parametrize("verb", ["why", "plan --dry-run"])
@pytest.mark.parametrize(("own", "other"), [("1", "40"), ("40", "1")], ids=["small", "too-large"])
def test_a_single_member_does_not_fit_because_another_does(tmp_path, verb, own, other):
    cluster = Cluster(tmp_path, node_json("n1", cpu="8"), pod_group("g", 1), member_pod("m0", cpu=other))
    assert fits(cluster, verb, member_pod("m1", cpu=own)) is (own == "1")


@pytest.mark.one_in(3)
@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.parametrize("free", [[], [free_volume("a", on=["n2"])]], ids=["no-free-volume", "a-free-volume"])
def test_a_gang_does_not_take_the_claims_of_pods_outside_it(tmp_path, verb, free):
    running = (pod_json("db-0", on="n1", volumes=mounts("v-db-0")), *bound("v-db-0", "n1"))
    cluster = Cluster(
        tmp_path,
        node_json("n1", cpu="1" if free else "8"),
        node_json("n2", cpu="8"),
        class_json(provisioner=STATIC),
        *running,
        *free,
    )
    assert fits(cluster, verb, pod_group("g", 1), stateful_set(1, **MEMBER)) is bool(free)


def quota(hard, used="0"):
    limits = {"spec": {"hard": {"cpu": hard}}, "status": {"used": {"cpu": used}}}
    return {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "ns"}, **limits}


def limit_range(most):
    spec = {"limits": [{"type": "Container", "max": {"cpu": most}}]}
    return {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "l", "namespace": "ns"}, "spec": spec}


GANG = [pod_group(), member_pod("m0", cpu="2"), member_pod("m1", cpu="2")]


@pytest.mark.one_in(3)
@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.parametrize(
    ("stored", "files", "want"),
    [
        pytest.param([quota("2")], [pod_json(cpu="2")], True, id="pod-within-quota"),
        pytest.param([quota("2", "1")], [pod_json(cpu="2")], False, id="pod-over-quota"),
        pytest.param([quota("4")], GANG, True, id="gang-within-quota"),
        pytest.param([quota("3")], GANG, False, id="gang-over-quota"),
        pytest.param([quota("4", "2"), *GANG[:2]], GANG, True, id="a-stored-member-counts-once"),
        pytest.param([quota("3", "2"), *GANG[:2]], GANG, False, id="a-new-member-counts"),
        pytest.param([limit_range("1")], [pod_json(cpu="2")], False, id="pod-over-limit-range"),
        pytest.param([limit_range("1")], GANG, False, id="gang-over-limit-range"),
    ],
)
def test_what_the_api_server_would_refuse_does_not_fit(tmp_path, verb, stored, files, want):
    assert fits(Cluster(tmp_path, node_json("n1", cpu="8"), *stored), verb, *files) is want


@pytest.mark.one_in(3)
@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.parametrize("files", [[pod_json()], GANG], ids=["pod", "gang"])
def test_no_answer_is_printed_over_the_progress_line(tmp_path, monkeypatch, verb, files):
    call, printed = Session.call, []

    def record(*arguments):
        result = call(*arguments)
        printed.append(sys.stdout.buffer.tell())
        return result

    monkeypatch.setattr(Session, "call", record)
    assert fits(Cluster(tmp_path, node_json("n1", cpu="8")), verb, *files)
    assert set(printed) == {0}


@pytest.mark.parametrize("verb", ["why", "plan --dry-run"])
def test_an_assigned_pod_is_answered_although_it_cannot_be_simulated(tmp_path, verb):
    assert fits(Cluster(tmp_path, node_json("n1", cpu="8")), verb, pod_json(on="n1"))


@pytest.mark.parametrize(("mode", "want"), [("single", 1), ("all", 2)])
def test_a_drained_member_can_be_a_victim(tmp_path, mode, want):
    members = member_pod("m0", on="n1"), member_pod("m1", on="n2")
    nodes = (node_json(name, cpu="1") for name in ("n1", "n2", "n3"))
    cluster = Cluster(tmp_path, *nodes, pod_group(disruptionMode={mode: {}}), *members)
    urgent = pod_json("urgent", priority=9, nodeSelector={HOSTNAME: "n3"})
    (result,) = simulated(cluster, "--drain node/n1 --preempt", urgent)["results"]
    assert (result.get("fits"), result["preemption"].get("victimCount")) == (True, want)


@pytest.mark.parametrize("name", ["pod/alone", "group/g", "pod/m1"])
def test_a_drained_pod_is_placed_once_and_stays_in_its_group(tmp_path, name):
    pods = pod_json("alone", on="n1"), member_pod("m0", on="n1"), member_pod("m1")
    cluster = Cluster(
        tmp_path, node_json("n1", cpu="2"), node_json("n2", cpu="2" if name == "pod/alone" else "3"), pod_group(), *pods
    )
    assert {workload["fits"] for workload in simulated(cluster, f"{name} --drain node/n1")["workloads"]} == {True}


@pytest.mark.parametrize(("owner", "want"), [("DaemonSet", 2), ("ReplicaSet", 3)])
def test_a_daemon_takes_its_devices_on_an_added_node(tmp_path, owner, want):
    pod = pod_json("agent", on="n1", resourceClaims=from_template("t"))
    pod["metadata"]["ownerReferences"] = [{"kind": owner, "name": "agent", "uid": "u", "controller": True}]
    claim = allocated(device_claim("held"), "n1", users=[pod])
    pod["status"]["resourceClaimStatuses"] = [{"name": from_template("t")[0]["name"], "resourceClaimName": "held"}]
    cluster = Cluster(
        tmp_path, node_json("n1", cpu="8"), device_class(), device_slice("n1", 2), claim_template("t"), claim, pod
    )
    (result,) = simulated(cluster, "--add node/n1=1 --count max", pod_json(resourceClaims=from_template("t")))[
        "results"
    ]
    assert result["placed"] == want
