"""Parses the arguments of `berth why`, which may also be workloads."""

from collections.abc import Sequence
from typing import Final

from berth.cli import options
from berth.cli.options import ANY_KIND

_WORKLOADS: Final = (
    *("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "CronJob"),
    *("JobSet", "LeaderWorkerSet", "RayCluster", "PyTorchJob", "TFJob", "MPIJob"),
)
_KINDS: Final = {
    **{f"{kind.lower()}{plural}": kind for kind in _WORKLOADS for plural in ("", "s")},
    "deploy": "Deployment",
    "rs": "ReplicaSet",
    "rc": "ReplicationController",
    "sts": "StatefulSet",
    "ds": "DaemonSet",
    "cj": "CronJob",
    "lws": "LeaderWorkerSet",
}


def parse(_context: object, _argument: object, words: Sequence[str]) -> list[tuple[str, str]]:
    """Parse `NAME...`, `KIND/NAME...` or `KIND NAME...` into kinds and names. Raises BadParameter."""
    return [_subject(name) for name in options.qualified(words, _is_kind)]


def _is_kind(word: str) -> bool:
    kind = word.partition(".")[0].lower()
    return kind in options.KINDS or kind in options.GROUP_KINDS or kind in _KINDS


def _subject(value: str) -> tuple[str, str]:
    """Parse `NAME` or `KIND/NAME` into kind and name. Raises BadParameter.

    An unknown kind needs a capital letter or its API group, so that `NAMESPACE/NAME` is not mistaken for a workload.
    """
    prefix, slash, name = value.partition("/")
    if not slash and value:
        return ANY_KIND, value
    kind, dot, _ = prefix.partition(".")
    if kind.lower() in options.KINDS or kind.lower() in options.GROUP_KINDS:
        return options.item_or_group(f"{kind}/{name}")
    if name and "/" not in name and (kind.lower() in _KINDS or (kind and dot) or kind[:1].isupper()):
        return _KINDS.get(kind.lower(), kind), name
    return options.item_or_group(value)


def is_workload(named: tuple[str, str]) -> bool:
    """Return whether a (kind, name) pair refers to a controller of Pods, such as a Deployment."""
    return named[0] not in (ANY_KIND, *options.KINDS.values()) and not options.is_group(named)
