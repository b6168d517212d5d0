"""Applies an ExactPatch to the bytes of an object in Kubernetes' protobuf encoding.

An object in protobuf is four magic bytes and then an envelope, which has the object in one of its fields. A path lists
the field numbers that lead from the envelope to a value.
"""

from typing import Final

from berth_server.objects import wire
from berth_server.objects.writes import ExactPatch

PROTOBUF_TYPE: Final = "application/vnd.kubernetes.protobuf"
_PROTOBUF_MAGIC: Final = b"k8s\0"
_OBJECT_FIELD: Final = 2
_METADATA_FIELD: Final = 1
_UID_PATH: Final = (_OBJECT_FIELD, _METADATA_FIELD, 5)
_RESOURCE_VERSION_PATH: Final = (_OBJECT_FIELD, _METADATA_FIELD, 6)


def patch_protobuf(stored: bytes, write: ExactPatch) -> bytes:
    """Return the stored object with the patch and its preconditions. All other bytes stay as they are."""
    envelope = stored.removeprefix(_PROTOBUF_MAGIC)
    envelope = wire.replaced(envelope, (_OBJECT_FIELD, *write.path), write.values)
    envelope = wire.replaced(envelope, _UID_PATH, [write.uid.encode()])
    envelope = wire.replaced(envelope, _RESOURCE_VERSION_PATH, [str(write.version).encode()])
    return _PROTOBUF_MAGIC + envelope
