"""Deterministic names for Workloads and PodGroups, as Kubernetes' own controllers generate them.

With such names a controller needs no index to find its objects, even after a crash. The names match those of
k8s.io/component-helpers (v0.38) byte for byte, so they also locate the objects that the Job controller creates. To keep
that match, a trailing dot or dash left by truncation is not removed.
"""

from berth.workload.validation.formats import MAX_LONG_NAME

# The offset basis and the prime of 32-bit FNV-1a.
_FNV_OFFSET_BASIS = 0x811C9DC5
_FNV_PRIME = 0x01000193
# The alphabet of apimachinery's SafeEncodeString.
_SAFE_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"


def generate_workload_name(owner_name: str, owner_uid: str) -> str:
    """Return the name of an owner's Workload. A recreated owner has a new UID, so it gets a new name.

    Args:
        owner_name: the readable prefix, truncated if it is too long. May be empty.
        owner_uid: part of the hash.
    """
    # Go's library hashes a debug dump of the UID, which starts with the name of the type.
    digest = _hash(f"(types.UID){owner_uid}")
    return _join_names(digest, owner_name)


def generate_pod_group_name(workload_name: str, template_name: str, owner_uid: str = "") -> str:
    """Return the name of the PodGroup or CompositePodGroup that an owner makes from a template.

    Args:
        workload_name: the first part of the name.
        template_name: the second part. If the two are too long together, each gets at least half of the length.
        owner_uid: the UID of the group's owner, for templates that several owners share. It is part of the hash.
    """
    digest = _hash(f"{workload_name}\0{template_name}\0{owner_uid}")
    return _join_names(digest, workload_name, template_name)


def _join_names(digest: str, *names: str) -> str:
    """Join the non-empty names and then the hash with dashes, truncating the names to fit 253 characters."""
    non_empty_names = [name for name in names if name]
    dash_count = len(non_empty_names)
    max_length = MAX_LONG_NAME - len(digest) - dash_count
    return "-".join([*_truncate_names(non_empty_names, max_length), digest])


def _truncate_names(names: list[str], max_length: int) -> list[str]:
    """Shorten up to two names, so that together they have at most `max_length` characters."""
    if sum(len(name) for name in names) <= max_length:
        return names
    if len(names) == 1:
        return [names[0][:max_length]]

    # A name that fits in its half stays whole, and the other name gets the rest. Otherwise each gets a half.
    first, second = names
    half = max_length // 2
    if len(first) <= half:
        return [first, second[: max_length - len(first)]]
    if len(second) <= half:
        return [first[: max_length - len(second)], second]
    return [first[: max_length - half], second[:half]]


def _hash(text: str) -> str:
    """Return the 32-bit FNV-1a hash, with its decimal digits encoded by apimachinery's SafeEncodeString."""
    value = _FNV_OFFSET_BASIS
    for byte in text.encode():
        value = (value ^ byte) * _FNV_PRIME & 0xFFFFFFFF
    return "".join(_SAFE_ALPHABET[ord(digit) % len(_SAFE_ALPHABET)] for digit in str(value))
