"""Parses the arguments of `berth why` into kinds and names.

Besides items and groups, `why` takes any kind that owns Pods, in kubectl's spellings: `deploy/web`, `deployment web`
and `deployments.apps/web` all become `("Deployment", "web")`. An unknown kind is passed on, because it may be a custom
resource.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import click

from berth.cli import options
from berth.cli.failures import CommandLineError
from berth.cli.options import ANY_KIND

_WORKLOADS: Final = (
    *("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "CronJob"),
    *("JobSet", "LeaderWorkerSet", "RayCluster", "PyTorchJob", "TFJob", "MPIJob"),
)
_FURTHER_KINDS: Final = (
    *("RayJob", "RayService", "TrainJob", "SparkApplication", "XGBoostJob", "PaddleJob", "JAXJob"),
    *("AppWrapper", "InferenceService"),
)
"""Like `_WORKLOADS`, these kinds may be written as `KIND NAME`. Any other kind needs the form KIND/NAME."""
_WITHOUT_PODS: Final = {
    *("node", "no", "namespace", "ns", "service", "svc", "ingress", "ing", "configmap", "cm", "secret"),
    *("persistentvolumeclaim", "pvc", "persistentvolume", "pv", "storageclass", "sc", "resourceclaim"),
    *("horizontalpodautoscaler", "hpa", "poddisruptionbudget", "pdb", "resourcequota", "quota"),
}
"""Built-in kinds that are no workloads. "It has no Pods" would be a misleading answer about one of them."""
_KINDS: Final = {
    **{f"{kind.lower()}{plural}": kind for kind in (*_WORKLOADS, *_FURTHER_KINDS) for plural in ("", "s")},
    "deploy": "Deployment",
    "rs": "ReplicaSet",
    "rc": "ReplicationController",
    "sts": "StatefulSet",
    "ds": "DaemonSet",
    "cj": "CronJob",
    "lws": "LeaderWorkerSet",
}


class Tentative(NamedTuple):
    """An argument such as `team/a`, which may be a custom resource, or a namespace and a name by mistake.

    Only the cluster shows which. If it has nothing of that kind and name, the command line was wrong (exit code 2).
    """

    kind: str
    name: str

    def usage_error(self, not_found: str) -> CommandLineError:
        """Return the error for an argument that has matched nothing. `not_found` says what was looked for."""
        if self.kind in _FURTHER_KINDS:
            return CommandLineError(not_found)
        mistake = f"{self.kind!r} is not a kind of item; write run/NAME or pod/NAME, with -n NAMESPACE"
        return CommandLineError(f"{mistake}. If it is a custom resource: {not_found}")


def parse(_context: object, _argument: object, words: Sequence[str]) -> list[tuple[str, str]]:
    """Parse `NAME...`, `KIND/NAME...` or `KIND NAME...` into kinds and names, for click. Raises BadParameter."""
    subjects: list[tuple[str, str]] = []
    for value in options.with_kind_prefix(words, _is_kind):
        subject = _subject(value)
        # A value that is not in `words` was written as `KIND NAME`, so its first part cannot be a namespace.
        prefix, _, _ = value.partition("/")
        is_tentative = value in words and is_workload(subject) and not _is_surely_a_kind(prefix)
        subjects.append(Tentative(*subject) if is_tentative else subject)
    return subjects


def _is_surely_a_kind(prefix: str) -> bool:
    """Whether the part before the slash is a kind, and not a namespace by mistake.

    The name of a namespace has neither a capital letter at its start nor a dot.
    """
    return prefix[:1].isupper() or "." in prefix or _KINDS.get(prefix.lower()) in _WORKLOADS


def _is_kind(word: str) -> bool:
    kind = word.partition(".")[0].lower()
    return kind in options.KINDS or kind in options.GROUP_KINDS or kind in _KINDS


def _subject(value: str) -> tuple[str, str]:
    """Parse `NAME` or `KIND/NAME` into kind and name. An unknown kind may own Pods. Raises BadParameter."""
    prefix, slash, name = value.partition("/")
    if not slash and value:
        return ANY_KIND, value
    kind, _, api_group = prefix.partition(".")
    if kind.lower() in options.KINDS or kind.lower() in options.GROUP_KINDS:
        return options.item_or_group(f"{kind}/{name}")
    # With a capital letter or an API group, it may be a custom resource, such as Knative's Service.
    singulars = (kind, kind.removesuffix("s"), kind.removesuffix("es"))
    if not api_group and any(singular in _WITHOUT_PODS for singular in singulars):
        raise click.BadParameter(f"{value!r} is no workload; ask about a Pod, a workload, a Run or a group")
    if kind and name and "/" not in name:
        return _KINDS.get(kind.lower(), kind), name
    return options.item_or_group(value)  # the value is malformed, and this words the error


def is_workload(named: tuple[str, str]) -> bool:
    """Return whether a (kind, name) pair refers to a controller of Pods, such as a Deployment."""
    kind, _ = named
    return kind not in (ANY_KIND, *options.KINDS.values()) and not options.is_group(named)
