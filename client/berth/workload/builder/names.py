"""Deterministic names for Workloads and PodGroups, as Kubernetes' own controllers generate them.

With such names a controller needs no index to find its objects, even after a crash. The names match those of
k8s.io/component-helpers (v0.38) byte for byte, so they also locate the objects that the Job controller creates. To keep
that match, a trailing dot or dash left by truncation is not removed.
"""

from berth.workload.validation.formats import MAX_LONG_NAME

# The offset basis and the prime of 32-bit FNV-1a.
_OFFSET = 0x811C9DC5
_PRIME = 0x01000193
# The alphabet of apimachinery's SafeEncodeString.
_LETTERS = "bcdfghjklmnpqrstvwxz2456789"


def generate_workload_name(owner_name: str, owner_uid: str) -> str:
    """Return the name of an owner's Workload. A recreated owner has a new UID, so it gets a new name.

    Args:
        owner_name: the readable prefix, truncated if it is too long. May be empty.
        owner_uid: part of the hash.
    """
    # Go's library hashes a debug dump of the UID, which starts with the name of the type.
    return _joined(_hash(f"(types.UID){owner_uid}"), owner_name)


def generate_pod_group_name(workload_name: str, template_name: str, owner_uid: str = "") -> str:
    """Return the name of the PodGroup or CompositePodGroup that an owner makes from a template.

    Args:
        workload_name: the first part of the name.
        template_name: the second part. If the two are too long together, each gets at least half of the length.
        owner_uid: the UID of the group's owner, for templates that several owners share. It is part of the hash.
    """
    return _joined(_hash(f"{workload_name}\0{template_name}\0{owner_uid}"), workload_name, template_name)


def _joined(digest: str, *names: str) -> str:
    """Join the non-empty names and the hash with dashes, truncating the names to fit 253 characters."""
    kept = [name for name in names if name]
    max_length = MAX_LONG_NAME - len(digest) - len(kept)  # a dash follows each name
    is_too_long = sum(map(len, kept)) > max_length
    if is_too_long and len(kept) == 1:
        kept = [kept[0][:max_length]]
    elif is_too_long:
        # A name that fits in its half stays whole, and the other name gets the rest. Otherwise each gets a half.
        first, second = kept
        half = max_length // 2
        if len(first) <= half:
            second = second[: max_length - len(first)]
        elif len(second) <= half:
            first = first[: max_length - len(second)]
        else:
            first = first[: max_length - half]
            second = second[:half]
        kept = [first, second]
    return "-".join([*kept, digest])


def _hash(text: str) -> str:
    """Return the 32-bit FNV-1a hash, with its decimal digits encoded by apimachinery's SafeEncodeString."""
    value = _OFFSET
    for byte in text.encode():
        value = (value ^ byte) * _PRIME & 0xFFFFFFFF
    return "".join(_LETTERS[ord(digit) % len(_LETTERS)] for digit in str(value))
