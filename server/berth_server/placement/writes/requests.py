"""The writes that the scheduler sends, as values. Nothing is sent until a request gets to the `Dispatcher`."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from http import HTTPStatus
from typing import Generic, TypeVar

from berth_server.api.ports import KubeError, NotFoundError, ObjectRef, Outgoing, RefusedError, Store, Writer
from berth_server.objects.frozen import Mutable
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.resources import Identity
from berth_server.objects.writes import ObjectWrite, PatchObject, StatusPatch, Write

T = TypeVar("T")


class WriteRequest(Mutable, Generic[T]):
    """One write to the object `ref`, with a result of type T.

    The dispatcher runs `call` to send the write. It then passes the result to `succeeded`, or the error to `failed`.
    """

    ref: ObjectRef
    call: Callable[[Store, Writer], Awaitable[T]]
    succeeded: Callable[[T], object] | None = None
    failed: Callable[[KubeError], object] | None = None

    def then(
        self, succeeded: Callable[[T], object], failed: Callable[[KubeError], object] | None = None
    ) -> "WriteRequest[T]":
        """Return the request with callbacks for its outcome."""
        return replace(self, succeeded=succeeded, failed=failed)


def change_item(item: Item, write: Write) -> WriteRequest[int]:
    """Assign, unassign, evict or end an item. The result is its new version."""
    target = _outgoing(item)
    return WriteRequest(target.ref, lambda _, writer: writer.write(target, write))


def note_item(item: Item, patch: StatusPatch) -> WriteRequest[int | None]:
    """Write why an item waits. The result is its new version, or None if a change of the item made that needless."""
    target = _outgoing(item)
    return WriteRequest(target.ref, lambda _, writer: writer.write_status_message(target, patch))


def note_group(group: Group, patch: StatusPatch, older: StatusPatch, since: int) -> WriteRequest[int | None]:
    """Write a group's conditions. Kubernetes before the minor version `since` gets the `older` patch.

    The result is as for `note_item`.
    """
    target = Outgoing(ref_of(group), group.version, group.conditions)

    async def call(store: Store, writer: Writer) -> int | None:
        # Asking for the cluster's version is a request of its own, so ask only if the patches differ.
        is_old = older != patch and await store.minor_version() < since
        return await writer.write_status_message(target, older if is_old else patch)

    return WriteRequest(target.ref, call)


def invalidate_bind(item: Item, sent: int, patch: StatusPatch) -> WriteRequest[int]:
    """Change the item's version, so that a bind that was conditional on the version `sent` can never be applied."""
    target = _outgoing(item)
    return WriteRequest(target.ref, lambda _, writer: writer.invalidate(target, sent, patch))


def try_bind(item: Item, candidate: str) -> WriteRequest[None]:
    """Send a binding as a dry run, to learn whether the API server would refuse the real one."""
    ref = ref_of(item)
    return WriteRequest(ref, lambda store, _: store.dry_run_bind(ref, candidate))


def change_object(write: ObjectWrite) -> WriteRequest[Identity]:
    """Create, patch or delete any object."""
    return WriteRequest(ref_of(write), lambda store, _: store.apply(write))


def patch_custom_status(patch: PatchObject) -> WriteRequest[Identity]:
    """Patch the status of an object whose CRD may have no status subresource."""

    async def call(store: Store, _: Writer) -> Identity:
        # The subresource goes first. If it exists, a patch of the object would silently do nothing.
        try:
            return await store.apply(replace(patch, subresource="status"))
        except NotFoundError:
            return await store.apply(patch)

    return WriteRequest(ref_of(patch), call)


def is_forbidden(error: KubeError) -> bool:
    """Whether the API server has refused the write itself.

    An expired token (401) and no answer (code 0) do not count.
    """
    return isinstance(error, RefusedError) and error.code not in (0, HTTPStatus.UNAUTHORIZED)


def ref_of(subject: Item | Group | ObjectWrite) -> ObjectRef:
    """Return the reference to an object."""
    return ObjectRef(subject.kind, subject.namespace, subject.name, subject.uid)


def _outgoing(item: Item) -> Outgoing:
    """Return what the `Writer` needs to know about the item as it is now, such as the version to require."""
    return Outgoing(ref_of(item), item.version, item.conditions, item.generation)
