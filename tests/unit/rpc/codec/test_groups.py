"""Decoding of PlanGroup requests and encoding of their responses."""

import pytest
from google.protobuf.json_format import MessageToDict, ParseDict

from berth.v1 import group_service_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupResponse
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.group_results import (
    Counts,
    DomainResult,
    GroupName,
    GroupOutcome,
    GroupResult,
    MemberResult,
    PlanGroupResult,
)
from berth_server.api.requests import Consistency, ExistingItem, GroupRef, PlanGroupRequest, ReadOptions
from berth_server.api.verdict import InvalidField, Verdict, VerdictCode
from berth_server.rpc.codec.decode_groups import plan_group_request
from berth_server.rpc.codec.responses import encoded
from testkit.fakes.clock import no_pause
from testkit.fakes.placement_service import make_diagnosis, make_pod, make_snapshot

KEY = {"name": "g", "namespace": "ml", "uid": "u", "min_resource_version": "7"}


@pytest.mark.parametrize(
    ("what", "want"),
    [
        pytest.param({"pod_group": KEY}, GroupRef("PodGroup", "ml", "g", "u", 7), id="PodGroup"),
        pytest.param(
            {"composite_pod_group": {"name": "c"}}, GroupRef("CompositePodGroup", "default", "c"), id="composite"
        ),
        pytest.param({"member": {"pod": KEY}}, ExistingItem("Pod", "ml", "g", "u", 7), id="Pod"),
        pytest.param({"member": {"run": {"name": "a"}}}, ExistingItem("Run", "default", "a"), id="Run"),
    ],
)
async def test_what_is_asked_about(what: dict[str, object], want: GroupRef | ExistingItem) -> None:
    """A request names a group or one of its members. The key and the read options are decoded."""
    request = ParseDict({**what, "read": {"profile": "p", "consistency": "CONSISTENCY_ANY"}}, pb.PlanGroupRequest())
    read = ReadOptions("p", consistency=Consistency.ANY, deadline=5.0)
    assert await plan_group_request(request, no_pause(), deadline=5.0) == PlanGroupRequest(want, read)


@pytest.mark.parametrize(
    ("what", "field"),
    [
        pytest.param({}, "what", id="nothing"),
        pytest.param({"pod_group": {}}, "pod_group.name", id="no name"),
        pytest.param(
            {"composite_pod_group": {"name": "c", "namespace": "n" * 64}}, "composite_pod_group.namespace", id="long"
        ),
        pytest.param({"member": {}}, "member", id="an empty member"),
        pytest.param({"member": {"manifest": {"kind": "Run"}}}, "member.manifest", id="a manifest"),
    ],
)
async def test_wrong_requests(what: dict[str, object], field: str) -> None:
    """An invalid request has exactly one violation, which names the field."""
    with pytest.raises(PlacementError) as error:
        await plan_group_request(ParseDict(what, pb.PlanGroupRequest()), no_pause(), deadline=None)
    assert error.value.reason is Reason.INVALID_FIELD
    assert [each.field for each in error.value.violations] == [field]


def test_a_tree_that_fits_in_part() -> None:
    """The fields are encoded at every level: root, child group, domain and member."""
    leaf = GroupResult(
        GroupName("PodGroup", "ml", "g", "u"),
        GroupOutcome.UNSCHEDULABLE,
        Counts(3, 1, 2, 0),
        "no room",
        "rack",
        "r1",
        [
            DomainResult("r1", GroupOutcome.FITS, 2, score=0),
            DomainResult("r2", GroupOutcome.HELD, 0, "x", "h", None, make_diagnosis(0)),
        ],
        [
            MemberResult("Run", "ml", "a", "ua", make_pod(1), scheduled=True, caveats=["VolumeBinding"]),
            MemberResult("Run", "ml", "b", "ub", message="full", diagnosis=make_diagnosis(0)),
        ],
    )
    root = GroupResult(
        GroupName("CompositePodGroup", "ml", "c", "uc"),
        GroupOutcome.UNRESOLVABLE,
        Counts(2**40, 1, 2, 0),
        children=[leaf],
    )
    verdict = Verdict(VerdictCode.INVALID, "Unresolvable", "too few", [InvalidField("m", "spec.a", "is wrong")])
    answer = PlanGroupResult(make_snapshot(), GroupOutcome.UNRESOLVABLE, "Unresolvable", "too few", root, (), verdict)
    found = MessageToDict(encoded(PlanGroupResponse, answer), preserving_proto_field_name=True)
    diagnosis = found["root"]["children"][0]["domains"][1].pop("diagnosis")
    assert diagnosis["message"] == "0/3 runtime pods: 3 InsufficientCapacity"
    assert found["root"]["children"][0]["members"][1].pop("diagnosis") == diagnosis
    assert found.pop("snapshot")["instance"] == "berth-0"
    assert found == {
        "outcome": "GROUP_OUTCOME_UNRESOLVABLE",
        "reason": "Unresolvable",
        "message": "too few",
        "verdict": {
            "code": "VERDICT_CODE_INVALID",
            "reason": "Unresolvable",
            "message": "too few",
            "invalid_fields": [{"item": "m", "field": "spec.a", "problem": "is wrong"}],
        },
        "root": {
            "kind": "CompositePodGroup",
            "namespace": "ml",
            "name": "c",
            "uid": "uc",
            "outcome": "GROUP_OUTCOME_UNRESOLVABLE",
            "minimum": 2**31 - 1,
            "scheduled": 1,
            "pending": 2,
            "children": [
                {
                    "kind": "PodGroup",
                    "namespace": "ml",
                    "name": "g",
                    "uid": "u",
                    "outcome": "GROUP_OUTCOME_UNSCHEDULABLE",
                    "message": "no room",
                    "minimum": 3,
                    "scheduled": 1,
                    "pending": 2,
                    "topology_key": "rack",
                    "domain": "r1",
                    "domains": [
                        {"value": "r1", "outcome": "GROUP_OUTCOME_FITS", "placed": 2, "score": "0"},
                        {"value": "r2", "outcome": "GROUP_OUTCOME_HELD", "message": "x", "blocking_group": "h"},
                    ],
                    "members": [
                        {
                            "kind": "Run",
                            "item": {"namespace": "ml", "name": "a", "uid": "ua"},
                            "candidate": {"name": "py-1", "uid": "uid-1"},
                            "scheduled": True,
                            "caveats": ["not_judged: VolumeBinding"],
                        },
                        {"kind": "Run", "item": {"namespace": "ml", "name": "b", "uid": "ub"}, "message": "full"},
                    ],
                }
            ],
        },
    }


def test_every_outcome_has_its_number() -> None:
    """The service's GroupOutcome enum has the same members as the protobuf enum."""
    names = {name.removeprefix("GROUP_OUTCOME_") for name in pb.GroupOutcome.keys()}  # noqa: SIM118 - not a mapping
    assert names - {"UNSPECIFIED"} == {each.name for each in GroupOutcome}
    for each in GroupOutcome:
        response = encoded(PlanGroupResponse, PlanGroupResult(make_snapshot(), each))
        assert pb.GroupOutcome.Name(response.outcome) == f"GROUP_OUTCOME_{each.name}"
