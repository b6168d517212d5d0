"""A value of the wrong type from a controller raises BuilderError immediately, with its path."""

from collections.abc import Callable
from typing import Any

import pytest

from berth.workload import PodGroupSchedulingPolicy, claim, composite_gang, gang, whole
from berth.workload.builder import Block, BuilderError, SchedulingConfig, WorkloadInput, WorkloadItem

ANY: Any = {"gang": {"minCount": 1}}
LIST: Any = ["spec"]
NOT_WRAPPED: Any = gang(1)
MODE: Any = whole()
CLAIM: Any = claim("a", claim_name="b")


@pytest.mark.parametrize(
    ("make", "want"),
    [
        pytest.param(lambda: WorkloadInput(policy=NOT_WRAPPED),
                     "policy: expected Block, not PodGroupSchedulingPolicy; write Block(value, PATH)",
                     id="block-not-wrapped"),
        pytest.param(lambda: WorkloadInput(policy=Block(ANY, "schedulingPolicy")),
                     "schedulingPolicy: policy: expected PodGroupSchedulingPolicy or "
                     "CompositePodGroupSchedulingPolicy, not an object; read it with read_part", id="dict-as-policy"),
        pytest.param(lambda: WorkloadInput(policy=Block(MODE, "schedulingPolicy")),
                     "schedulingPolicy: policy: expected PodGroupSchedulingPolicy or "
                     "CompositePodGroupSchedulingPolicy, not DisruptionMode", id="another-block"),
        pytest.param(lambda: WorkloadInput(policy=Block(PodGroupSchedulingPolicy(gang=ANY), "schedulingPolicy")),
                     "schedulingPolicy.gang: policy: expected GangSchedulingPolicy, not an object",
                     id="dict-within-a-policy"),
        pytest.param(lambda: WorkloadInput(resource_claims=Block(CLAIM, "claims")),
                     "claims: resource_claims: expected a sequence of claims, not PodGroupResourceClaim",
                     id="one-claim"),
        pytest.param(lambda: WorkloadInput(resource_claims=Block([ANY], "claims")),
                     "claims[0]: resource_claims: expected PodGroupResourceClaim, not an object; read it with "
                     "read_part", id="dict-as-claim"),
        pytest.param(lambda: Block(gang(1), LIST), "path of the block: expected str, not a list",
                     id="list-as-path-of-a-block"),
        pytest.param(lambda: WorkloadItem(name="a", path=LIST), "path of an item: expected str, not a list",
                     id="list-as-path"),
        pytest.param(lambda: WorkloadItem(name="a", path="spec", input=NOT_WRAPPED),
                     "spec: input: expected WorkloadInput, not PodGroupSchedulingPolicy", id="block-as-input"),
        pytest.param(lambda: WorkloadItem(name="a", path="spec", default_config=NOT_WRAPPED),
                     "spec: default_config: expected SchedulingConfig, not PodGroupSchedulingPolicy",
                     id="policy-as-config"),
        pytest.param(lambda: SchedulingConfig(policy=ANY),
                     "policy: expected PodGroupSchedulingPolicy, not an object; read it with read_part",
                     id="dict-in-a-config"),
    ],
)  # fmt: skip
def test_wrong_types(make: Callable[[], object], want: str) -> None:
    with pytest.raises(BuilderError) as caught:
        make()
    assert str(caught.value) == want


def test_right_types() -> None:
    """Both policy types, lists and tuples of claims, and None are accepted."""
    WorkloadInput(policy=Block(composite_gang(1)), resource_claims=Block([claim("a", claim_name="b")]))
    WorkloadInput(policy=Block(gang(1)), resource_claims=Block(()))
    WorkloadInput(policy=Block(None), constraints=Block(None))
