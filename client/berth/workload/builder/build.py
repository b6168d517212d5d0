"""Builder: turns a controller's tree of items into a Workload, and a Workload into groups. It makes no API calls.

An item (`WorkloadItem`) is one part of the controller's workload, such as its workers, and becomes one template.
"""

from msgspec.structs import replace

from berth.workload.builder.compile import compile_tree
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.item import WorkloadItem
from berth.workload.builder.options import BuildOptions
from berth.workload.builder.resolve import resolve
from berth.workload.builder.templates import composite_pod_group, find_template, pod_group
from berth.workload.builder.tree import check_tree, limits, walk_items
from berth.workload.builder.validate import tree_errors
from berth.workload.errors import FieldError
from berth.workload.models import (
    CompositePodGroup,
    CompositePodGroupTemplate,
    ObjectMeta,
    OwnerReference,
    PodGroup,
    PodGroupTemplate,
    TypedLocalObjectReference,
    Workload,
    WorkloadSpec,
)


class Builder:
    """Validates a controller's tree of items, compiles it to a Workload, and builds its groups.

    The Workload is compiled once and cached. Use a new builder for each reconcile, so that it sees spec changes. A
    builder is not thread-safe.
    """

    __slots__ = ("_options", "_root", "_workload")

    def __init__(self, root: WorkloadItem | None, options: BuildOptions, *, existing: Workload | None = None) -> None:
        """Create a builder for the tree of items below `root`. Nothing is checked until `validate`."""
        self._root = root
        self._options = options
        self._workload = existing

    @classmethod
    def from_existing_workload(cls, workload: Workload, options: BuildOptions | None = None) -> "Builder":
        """Return a builder that only builds groups, for a Workload that another controller or a user created.

        Only the options `owner` and `priority_classes` apply.
        """
        return cls(None, options or BuildOptions(), existing=workload)

    def validate(self, old_root: WorkloadItem | None = None) -> list[FieldError]:
        """Validate the tree of items, and return each error with the field path that the user wrote.

        The items' `callbacks` run first, so that the defaults they set are validated too.

        Args:
            old_root: on update, the root item of the stored object. Only its names, inputs and children are read.
                Unchanged values are not validated again, and frozen parts may not change. Children are matched by name
                under the same parent, so a moved child counts as new.

        Raises:
            BuilderError: the tree is malformed, the roots have different names, or the builder was made from an
                existing Workload.
        """
        if self._root is None:
            raise BuilderError("there is no tree: a builder from an existing Workload has nothing to validate")
        if old_root is not None and old_root.name != self._root.name:
            raise BuilderError(f"the old root is {old_root.name!r}, the new one {self._root.name!r}", self._root.path)
        check_tree(self._root)
        return list(tree_errors(self._root, old_root, self._options))

    def build_workload(self) -> Workload:
        """Return the Workload, ready to create. Each call returns the same object. Call `validate` first.

        Raises:
            BuilderError: for the first problem found: a malformed tree, an exceeded limit, a gang without a count, a
                preemption policy that conflicts with its class, no owner, or an owner with an invalid apiVersion. Also
                raised if the builder was made from an existing Workload.
        """
        if self._root is None:
            raise BuilderError("there is no tree: a builder from an existing Workload builds groups only")
        if self._workload is None:
            self._workload = self._compile_workload(self._root)
        return self._workload

    def new_pod_group(self, name: str, template_name: str, *, parent: str | None = None) -> PodGroup:
        """Return a PodGroup, ready to create, from a leaf template at any level of the Workload.

        Args:
            name: the group's name.
            template_name: the template's name.
            parent: the name of the parent CompositePodGroup, or None for a root group.

        Raises:
            BuilderError: no Workload was built yet, it has no such template, or the template conflicts with its class.
        """
        workload = self._built_workload()
        template = find_template(workload, PodGroupTemplate, template_name)
        return pod_group(workload, template, self._group_metadata(name), parent, self._options.priority_classes)

    def new_composite_pod_group(self, name: str, template_name: str, *, parent: str | None = None) -> CompositePodGroup:
        """Return a CompositePodGroup from a composite template at any level. See `new_pod_group`."""
        workload = self._built_workload()
        template = find_template(workload, CompositePodGroupTemplate, template_name)
        return composite_pod_group(
            workload, template, self._group_metadata(name), parent, self._options.priority_classes
        )

    def _built_workload(self) -> Workload:
        if self._workload is None:
            raise BuilderError("there is no Workload yet: call build_workload, or use from_existing_workload")
        return self._workload

    def _group_metadata(self, name: str) -> ObjectMeta:
        owners = () if self._options.owner is None else (self._options.owner,)
        return ObjectMeta(name=name, namespace=self._built_workload().metadata.namespace, owner_references=owners)

    def _compile_workload(self, root: WorkloadItem) -> Workload:
        check_tree(root)
        _check_limits(root)
        spec = compile_tree(root, self._options.priority_classes)

        owner = self._options.owner
        if owner is None:
            raise BuilderError("a Workload needs an owner, so that it is deleted with its owner")
        metadata = ObjectMeta(name=self._options.name, namespace=self._options.namespace, owner_references=(owner,))
        return Workload(metadata=metadata, spec=_with_controller(spec, owner))


def _check_limits(root: WorkloadItem) -> None:
    """Raise BuilderError for the first of the API server's limits that an item exceeds."""
    for item, _, level in walk_items(root):
        config = resolve(item)  # the user's settings, after the defaults and the callbacks
        for error in limits(item, level, config):
            raise BuilderError(error.message, error.field)


def _with_controller(spec: WorkloadSpec, owner: OwnerReference) -> WorkloadSpec:
    """Return the spec with a `controllerRef` to the owner. Raises BuilderError for an invalid apiVersion."""
    group, _, _ = owner.api_version.rpartition("/")
    # At most one slash is valid, as in `batch/v1`.
    if "/" in group:
        raise BuilderError(f"the owner's apiVersion {owner.api_version!r} is not valid")
    reference = TypedLocalObjectReference(api_group=group, kind=owner.kind, name=owner.name)
    return replace(spec, controller_ref=reference)
