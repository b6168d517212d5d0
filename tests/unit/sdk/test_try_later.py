"""`try_later` tells a controller whether to requeue. The Go package's tests read the same table of words."""

import json
import re

import grpc
import pytest

import berth
from berth.client.placement import not_placed_error
from berth.testing import Cluster
from berth_server.api.errors import ALWAYS_PASSING, PlacementError, Reason
from berth_server.api.group_results import GroupOutcome
from berth_server.groups.model.assembly import IncompleteReason
from berth_server.objects.eligibility import IneligibleReason
from berth_server.placement.callers.end_causes import END_CAUSES, NEW_LEADER
from berth_server.rpc.errors import message_of
from testkit.builders import run
from testkit.groups.group_objects import member_pod, pod_group
from testkit.paths import ROOT
from testkit.pods import pod_json

TABLE = json.loads((ROOT / "go/berth/testdata/try_later.json").read_text())
NOT_ABOUT_AN_ITEM = {"InvalidTaint", "InvalidNode"}
"""These blame a Node, which can be repaired."""


def words_in_the_servers_source():
    source = "".join(path.read_text() for path in (ROOT / "server").rglob("*.py"))
    literal_whys = re.findall(r'"why"(?::|\] =) "(\w+)"', source)
    faults = re.findall(r'^INVALID_\w+: Final = "(\w+)"', source, re.MULTILINE)
    return {*literal_whys, *faults} - NOT_ABOUT_AN_ITEM


def test_the_table_has_every_word_of_the_server():
    """A new reason or cause fails here until it is in the table, and then in each SDK that disagrees."""
    assert set(TABLE["reason"]) == {reason.value for reason in set(Reason) - ALWAYS_PASSING} | {"NOT_PLACED"}
    assert set(TABLE["cause"]) == {loss.cause for loss in (*END_CAUSES.values(), NEW_LEADER)}
    failures = [outcome for outcome in GroupOutcome if not outcome.is_success]
    whys = {each.value for each in (*IneligibleReason, *IncompleteReason, *failures)}
    assert (whys | words_in_the_servers_source()) - set(TABLE["why"]) == set()


def error_with(key, word):
    if key == "reason":
        return berth.BerthError(grpc.StatusCode.ABORTED, "", reason=word)
    if key == "why":
        return not_placed_error(word, "")
    return berth.BerthError(grpc.StatusCode.NOT_FOUND, "", reason="UNKNOWN_RESERVATION", metadata={"cause": word})


@pytest.mark.parametrize("key", TABLE)
def test_the_sdk_agrees_with_the_table(key):
    assert {word: error_with(key, word).try_later for word in TABLE[key]} == TABLE[key]


@pytest.mark.parametrize("reason", sorted(ALWAYS_PASSING, key=str))
def test_every_transient_error_is_for_later(reason):
    status = message_of(PlacementError(reason, ""))
    assert berth.BerthError.from_status(status.code, "", status.SerializeToString()).try_later


def enter(hold):
    with hold:
        pass


def lose(cluster, how):
    with berth.SyncClient(cluster.target) as client, client.hold("ns/a") as held:
        how(client)
        held.bind()


def delete_the_pod(cluster):
    cluster.delete({"kind": "Pod", "metadata": {"name": "p", "namespace": "ns"}})


def hold_run(cluster, **fields):
    cluster.create(run("b", **fields))
    enter(cluster.client.hold("ns/b"))


def hold_gang(cluster, *members):
    cluster.add_node("n")
    for each in (pod_group("g", 2), member_pod("first"), *members):
        cluster.create(each)
    enter(cluster.client.hold_group("ns/g"))


def hold_before_the_pod_group_exists(cluster):
    cluster.add_node("n")
    cluster.create(pod_json("first", labels={"scheduling.x-k8s.io/pod-group": "g"}))
    enter(cluster.client.hold_group(berth.pod("first", namespace="ns")))


def bind_a(cluster):
    cluster.client.bind(("ns/a", "p"))
    return cluster


INVALID_MEMBER = member_pod("second", tolerations=[{"key": "a", "operator": "Sometimes"}])


@pytest.mark.parametrize(
    ("call", "want_later"),
    [
        pytest.param(lambda cluster: hold_run(bind_a(cluster)), True, id="a full pool"),
        pytest.param(lambda cluster: hold_run(cluster, runtime="go"), True, id="an empty pool"),
        pytest.param(lambda cluster: lose(cluster, lambda _: delete_the_pod(cluster)), True, id="a lost reservation"),
        pytest.param(lambda cluster: lose(cluster, berth.SyncClient.close), True, id="a closed client"),
        pytest.param(lambda cluster: cluster.client.reserve("ns/a", "gone"), True, id="reserve on a deleted Pod"),
        pytest.param(lambda cluster: enter(cluster.client.hold("ns/a", "gone")), True, id="hold on a deleted Pod"),
        pytest.param(hold_gang, True, id="a gang lacks a member"),
        pytest.param(hold_before_the_pod_group_exists, True, id="a gang lacks its PodGroup"),
        pytest.param(lambda cluster: hold_gang(cluster, member_pod("second", cpu="99")), True, id="a large gang"),
        pytest.param(lambda cluster: hold_gang(cluster, INVALID_MEMBER), False, id="a gang has an invalid member"),
        pytest.param(lambda cluster: enter(bind_a(cluster).client.hold("ns/a")), False, id="a second pass"),
        pytest.param(lambda cluster: hold_run(cluster, phase="Succeeded"), False, id="a Run that has ended"),
        pytest.param(lambda cluster: enter(cluster.client.hold("ns/none")), False, id="a deleted Run"),
        pytest.param(lambda cluster: enter(cluster.client.hold("ns/a", hold="soon")), False, id="a wrong call"),
    ],
)
def test_the_errors_of_a_server(call, want_later):
    with Cluster() as cluster:
        cluster.add_runtime_pod("p", runtime="py", namespace="ns", capacity={"runs": 1})
        cluster.create(run("a"))
        with pytest.raises(berth.BerthError) as raised:
            call(cluster)
    assert raised.value.try_later is want_later, vars(raised.value)
    assert not raised.value.passing
