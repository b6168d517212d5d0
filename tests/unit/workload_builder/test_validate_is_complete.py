"""`validate` is complete: API servers of every release accept whatever passes it."""

from dataclasses import replace
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from berth.workload import RELEASES, Answer, ObjectMeta, PodGroupTemplate, PriorityClass, Workload, review
from berth.workload.builder import Builder, BuilderError, SchedulingConfig, WorkloadItem, walk_templates
from testkit.generators.go_trees import Trees, item_of, options_of

CLASSES = [PriorityClass(metadata=ObjectMeta(name=name), value=7) for name in ("high", "other")]


def builder_of(seed: int) -> Builder:
    """Return a builder of a random tree, sometimes with an invalid class name or preemption policy."""
    tree, random = Trees(seed).tree(), Random(seed)
    root = item_of(tree["root"])
    if random.random() < 0.2:
        odd: dict[str, Any] = random.choice([{"preemption_policy": "Sometimes"}, {"priority_class_name": "A"}])
        root = everywhere(root, odd)
    return Builder(root, replace(options_of(tree), declarative_validation=True))


def everywhere(item: WorkloadItem, fields: dict[str, Any]) -> WorkloadItem:
    """The tree with these fields in all its defaults."""
    config = replace(item.default_config or SchedulingConfig(), **fields)
    return replace(item, default_config=config, children=[everywhere(child, fields) for child in item.children])


def answers_of(builder: Builder, workload: Workload, kubernetes: str) -> list[Answer]:
    """Return the API server's responses to creating a Workload and a group for each of its templates."""
    how: dict[str, Any] = {"version": "v1alpha3", "classes": CLASSES, "rules": "server", "kubernetes": kubernetes}
    groups = [
        (builder.new_pod_group if isinstance(place.template, PodGroupTemplate) else builder.new_composite_pod_group)(
            f"g-{place.template.name}", place.template.name, parent=place.parent and f"g-{place.parent}"
        )
        for place in walk_templates(workload)
    ]
    return [review("create", each, **how) for each in (workload, *groups)]


@pytest.mark.slow
@settings(max_examples=300)
@given(seed=st.integers(0, 2**32))
def test_what_validate_finds_nothing_in_is_accepted(seed: int) -> None:
    """Both releases accept the Workload and its groups. A tree that fails to build has validation errors."""
    try:
        errors = builder_of(seed).validate()
    except BuilderError:
        return  # the tree is malformed
    builder = builder_of(seed)
    try:
        workload = builder.build_workload()
    except BuilderError:
        assert errors
        return
    for release in RELEASES:
        answers = answers_of(builder, workload, release)
        assert errors or all(answer.accepted for answer in answers), [answer.message for answer in answers]
