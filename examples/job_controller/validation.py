"""The checks for the controller's admission webhook: its own rules, then the builder's."""

from collections.abc import Iterator
from dataclasses import replace

from berth.workload import FieldError
from berth.workload.errors import forbidden, frozen, invalid, required
from berth.workload.validation.shapes import unique
from examples.job_controller.discovery import DELEGATION_ANNOTATIONS
from examples.job_controller.job import Job, Part, Scheduling
from examples.job_controller.naming import ROOT
from examples.job_controller.scheduling import builder_of, item_of


def validate_job(new: Job, old: Job | None = None) -> list[FieldError]:
    """Return all errors in a job's scheduling configuration, on create or on update.

    Invalid role names and added or removed roles are reported without further checks, because the other checks need a
    valid tree that can be compared with the old one.
    """
    faults = [*_role_names(new.root), *(_fixed_roles(new.root, old.root) if old is not None else ())]
    if faults:
        return faults
    if old is None:
        return [*_delegation(new, None), *_counts(new.root), *builder_of(new).validate()]
    before = _comparable(new.root, old.root)
    return [
        *_delegation(new, old),
        *_counts(new.root),
        *_fixed_scheduling(new.root, old.root),
        *builder_of(new).validate(item_of(before)),
    ]


def _delegation(new: Job, old: Job | None) -> Iterator[FieldError]:
    """Require both delegation annotations or neither, and forbid `scheduling` with them or with `schedulingGroup`.

    As for a Kubernetes Job since v1.38, a violation that the stored job already has is allowed.
    """
    said, before = ({} if job is None else job.metadata.annotations for job in (new, old))
    if [said.get(name) for name in DELEGATION_ANNOTATIONS] != [before.get(name) for name in DELEGATION_ANNOTATIONS]:
        for name in DELEGATION_ANNOTATIONS:
            if not said.get(name) and any(each in said for each in DELEGATION_ANNOTATIONS):
                yield required(f"metadata.annotations[{name}]", "must be set where one of the two is")
    had = old is not None and old.root.scheduling is not None
    if new.root.scheduling is not None:
        news = [name for name in DELEGATION_ANNOTATIONS if name in said and not (had and name in before)]
        if news:
            yield invalid(
                f"{new.root.path}.scheduling", None, f"must not be set together with the annotation {news[0]}"
            )
        linked = new.root.template.spec.scheduling_group is not None
        if linked and not (had and old is not None and old.root.template.spec.scheduling_group is not None):
            yield invalid(f"{new.root.path}.scheduling", None, "must not be set together with schedulingGroup")


def _role_names(root: Part) -> Iterator[FieldError]:
    for role in root.roles:
        if not role.name:
            yield required(f"{role.path}.name")
        elif role.name == ROOT:
            yield invalid(f"{role.path}.name", role.name, "is the name of the whole")
    yield from unique((role.name for role in root.roles), "spec.roles")


def _fixed_roles(new: Part, old: Part) -> Iterator[FieldError]:
    """Forbid adding or removing roles, because a Workload's set of templates is immutable. Reordering is allowed."""
    before = {role.name for role in old.roles}
    yield from (forbidden(role.path, "item may not be added") for role in new.roles if role.name not in before)
    for name in sorted(before - {role.name for role in new.roles}):
        yield forbidden("spec.roles", f"item {name!r} may not be removed")


def _counts(root: Part) -> Iterator[FieldError]:
    """Check that a gang's minCount does not exceed its parallelism, including after a scale-down."""
    for part in root.leaves():
        policy = part.scheduling.scheduling_policy if isinstance(part.scheduling, Scheduling) else None
        count = policy.gang.min_count if policy is not None and policy.gang is not None else None
        if count is not None and count > part.parallelism:
            path = f"{part.path}.scheduling.schedulingPolicy.gang.minCount"
            yield invalid(path, count, f"must not be greater than parallelism, which is {part.parallelism}")


def _fixed_scheduling(new: Part, old: Part) -> Iterator[FieldError]:
    """Forbid adding or removing `scheduling`. The builder validates changes inside it."""
    if (new.scheduling is None) != (old.scheduling is None):
        yield frozen(f"{new.path}.scheduling")
    for role, before in _pairs(new, old):
        yield from _fixed_scheduling(role, before)


def _comparable(new: Part, old: Part) -> Part:
    """Return the old part, with the new `scheduling` wherever it was added or removed, to avoid a second error."""
    scheduling = old.scheduling if (new.scheduling is None) == (old.scheduling is None) else new.scheduling
    return replace(old, scheduling=scheduling, roles=tuple(_comparable(*pair) for pair in _pairs(new, old)))


def _pairs(new: Part, old: Part) -> Iterator[tuple[Part, Part]]:
    before = {role.name: role for role in old.roles}
    return ((role, before[role.name]) for role in new.roles)
