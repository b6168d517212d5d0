"""Python does not enforce types, so a value of the wrong type must raise a typed error with its path."""

from typing import Any

import pytest

from berth.workload import (
    DecodeError,
    GangSchedulingPolicy,
    ObjectMeta,
    OwnerReference,
    PodGroup,
    PodGroupSchedulingPolicy,
    PodGroupSpec,
    PodGroupTemplate,
    UnknownFieldsError,
    Workload,
    WorkloadSpec,
    gang,
    read_part,
    replace,
    review,
    write,
)

DICT: Any = {"gang": {"minCount": 1}}
TEXT: Any = "training"
NONE: Any = None


@pytest.mark.parametrize(
    ("obj", "want"),
    [
        pytest.param(PodGroup(spec=DICT), "spec: expected PodGroupSpec, not an object", id="dict-as-spec"),
        pytest.param(PodGroup(spec=NONE), "spec: expected PodGroupSpec, not null", id="no-spec"),
        pytest.param(PodGroup(spec=PodGroupSpec(scheduling_policy=DICT)),
                     "spec.schedulingPolicy: expected PodGroupSchedulingPolicy, not an object", id="dict-as-policy"),
        pytest.param(PodGroup(spec=PodGroupSpec(scheduling_policy=NONE)),
                     "spec.schedulingPolicy: expected PodGroupSchedulingPolicy, not null", id="no-policy"),
        pytest.param(PodGroup(spec=PodGroupSpec(scheduling_policy=PodGroupSchedulingPolicy(basic=DICT))),
                     "spec.schedulingPolicy.basic: expected Empty, not an object", id="dict-as-member"),
        pytest.param(Workload(spec=WorkloadSpec(pod_group_templates=(PodGroupTemplate(scheduling_policy=DICT),))),
                     "spec.podGroupTemplates[0].schedulingPolicy: expected PodGroupSchedulingPolicy, not an object",
                     id="in-a-template"),
        pytest.param(PodGroup(metadata=ObjectMeta(owner_references=(TEXT,))),
                     "metadata.ownerReferences[0]: expected OwnerReference, not a string", id="text-as-owner"),
        pytest.param(PodGroup(metadata=ObjectMeta(creation_timestamp=TEXT)),
                     "metadata.creationTimestamp: expected datetime, not a string", id="text-as-time"),
        pytest.param(TEXT, "expected Workload or PodGroup or CompositePodGroup, not a string", id="no-object"),
        pytest.param(OwnerReference(), "expected Workload or PodGroup or CompositePodGroup, not OwnerReference",
                     id="another-model"),
    ],
)  # fmt: skip
def test_writing(obj: Any, want: str) -> None:
    """The error gives the path of the value and the expected type."""
    with pytest.raises(DecodeError) as caught:
        write(obj)
    assert str(caught.value) == want


def test_review_never_raises_because_of_an_object() -> None:
    """It returns 400, as for JSON of the wrong type."""
    answer = review("create", PodGroup(spec=DICT), version="v1beta1")
    assert (answer.code, answer.message) == (400, "cannot decode: spec: expected PodGroupSpec, not an object")


def test_unknown_fields_of_a_part_are_reported() -> None:
    """`mincount` must not become a gang without a count, which gets the default."""
    body = {"gang": {"mincount": 8}}
    with pytest.raises(UnknownFieldsError) as caught:
        read_part(PodGroupSchedulingPolicy, body)
    assert caught.value.fields == ("gang.mincount",)
    assert read_part(PodGroupSchedulingPolicy, body, unknown="drop") == gang()


def test_replace_is_exported() -> None:
    assert replace(gang(4), gang=GangSchedulingPolicy(min_count=5)) == gang(5)
