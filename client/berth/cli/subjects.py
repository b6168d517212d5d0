"""Parses the arguments of `berth why`, which may also be workloads."""

from collections.abc import Sequence
from typing import Final

import click

from berth.cli import options
from berth.cli.options import ANY_KIND

_WORKLOADS: Final = (
    *("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "CronJob"),
    *("JobSet", "LeaderWorkerSet", "RayCluster", "RayJob", "RayService", "TrainJob", "SparkApplication"),
    *("PyTorchJob", "TFJob", "MPIJob", "XGBoostJob", "PaddleJob", "JAXJob", "AppWrapper", "InferenceService"),
)
"""The kinds that may also be written as a word of their own. Any other kind needs the form KIND/NAME."""
_WITHOUT_PODS: Final = {
    *("node", "no", "namespace", "ns", "service", "svc", "ingress", "ing", "configmap", "cm", "secret"),
    *("persistentvolumeclaim", "pvc", "persistentvolume", "pv", "storageclass", "sc", "resourceclaim"),
    *("horizontalpodautoscaler", "hpa", "poddisruptionbudget", "pdb", "resourcequota", "quota"),
}
"""Built-in kinds that are no workloads. "It has no Pods" would be a misleading answer about one of them."""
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
    """Parse `NAME` or `KIND/NAME` into kind and name. An unknown kind may own Pods. Raises BadParameter."""
    prefix, slash, name = value.partition("/")
    if not slash and value:
        return ANY_KIND, value
    kind, _, group = prefix.partition(".")
    if kind.lower() in options.KINDS or kind.lower() in options.GROUP_KINDS:
        return options.item_or_group(f"{kind}/{name}")
    # With a capital letter or an API group, it may be a custom resource, such as Knative's Service.
    if not group and not _WITHOUT_PODS.isdisjoint((kind, kind.removesuffix("s"), kind.removesuffix("es"))):
        raise click.BadParameter(f"{value!r} is no workload; ask about a Pod, a workload, a Run or a group")
    if kind and name and "/" not in name:
        return _KINDS.get(kind.lower(), kind), name
    return options.item_or_group(value)


def is_workload(named: tuple[str, str]) -> bool:
    """Return whether a (kind, name) pair refers to a controller of Pods, such as a Deployment."""
    return named[0] not in (ANY_KIND, *options.KINDS.values()) and not options.is_group(named)
