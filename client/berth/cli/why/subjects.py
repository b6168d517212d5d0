"""Parses the arguments of `berth why` into kinds and names.

Besides items and groups, `why` takes any kind that owns Pods, in kubectl's spellings: `deploy/web`, `deployment web`
and `deployments.apps/web` all become `("Deployment", "web")`. An unknown kind is passed on, because it may be a custom
resource.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import click

from berth.cli.arguments import options
from berth.cli.arguments.options import ANY_KIND
from berth.cli.failures import CommandLineError


class _WorkloadKind(NamedTuple):
    name: str
    short_name: str | None = None
    is_tentative: bool = False
    """Whether it is handled like an unknown kind: if no RayJob is named a, `rayjob/a` is a usage error."""


_WORKLOADS: Final = (
    _WorkloadKind("Deployment", short_name="deploy"),
    _WorkloadKind("ReplicaSet", short_name="rs"),
    _WorkloadKind("ReplicationController", short_name="rc"),
    _WorkloadKind("StatefulSet", short_name="sts"),
    _WorkloadKind("DaemonSet", short_name="ds"),
    _WorkloadKind("Job"),
    _WorkloadKind("CronJob", short_name="cj"),
    _WorkloadKind("JobSet"),
    _WorkloadKind("LeaderWorkerSet", short_name="lws"),
    _WorkloadKind("RayCluster"),
    _WorkloadKind("PyTorchJob"),
    _WorkloadKind("TFJob"),
    _WorkloadKind("MPIJob"),
    _WorkloadKind("WorkflowRun", short_name="wfr"),
    _WorkloadKind("Workload", is_tentative=True),
    _WorkloadKind("RayJob", is_tentative=True),
    _WorkloadKind("RayService", is_tentative=True),
    _WorkloadKind("TrainJob", is_tentative=True),
    _WorkloadKind("SparkApplication", is_tentative=True),
    _WorkloadKind("XGBoostJob", is_tentative=True),
    _WorkloadKind("PaddleJob", is_tentative=True),
    _WorkloadKind("JAXJob", is_tentative=True),
    _WorkloadKind("AppWrapper", is_tentative=True),
    _WorkloadKind("InferenceService", is_tentative=True),
)
"""The workloads that may be written as `KIND NAME`. Any other needs the form KIND/NAME."""
_KINDS_WITHOUT_PODS: Final = {
    *("node", "no", "namespace", "ns", "service", "svc", "ingress", "ing", "configmap", "cm", "secret"),
    *("persistentvolumeclaim", "pvc", "persistentvolume", "pv", "storageclass", "sc", "resourceclaim"),
    *("horizontalpodautoscaler", "hpa", "poddisruptionbudget", "pdb", "resourcequota", "quota"),
}
"""Built-in kinds that are no workloads. "It has no Pods" would be a misleading answer about one of them."""


class Tentative(NamedTuple):
    """An argument such as `team/a`, which may be a custom resource, or a namespace and a name by mistake.

    Only the cluster shows which. If it has nothing of that kind and name, the command line was wrong (exit code 2).
    """

    kind: str
    name: str

    def usage_error(self, not_found: str) -> CommandLineError:
        """Return the error for an argument that has matched nothing. `not_found` says what was looked for."""
        if _find_workload(self.kind) is not None:  # nobody means `rayjob` as a namespace
            return CommandLineError(not_found)
        mistake = f"{self.kind!r} is not a kind of item; write run/NAME or pod/NAME, with -n NAMESPACE"
        return CommandLineError(f"{mistake}. If it is a custom resource: {not_found}")


def parse(_context: object, _argument: object, words: Sequence[str]) -> list[tuple[str, str]]:
    """Parse `NAME...`, `KIND/NAME...` or `KIND NAME...` into kinds and names, for click. Raises BadParameter."""
    subjects: list[tuple[str, str]] = []
    for value in options.with_kind_prefix(words, _is_known_kind):  # turns `pod a b` into `pod/a` and `pod/b`
        subject = _parse_subject(value)
        # After `KIND NAME`, the part before the slash cannot be a namespace.
        is_as_typed = value in words
        if is_as_typed and is_workload(subject) and _may_start_with_namespace(value):
            subject = Tentative(*subject)
        subjects.append(subject)
    return subjects


def _is_known_kind(word: str) -> bool:
    kind, _, _api_group = word.partition(".")
    return _is_item_or_group_kind(kind) or _find_workload(kind) is not None


def _find_workload(spelling: str) -> _WorkloadKind | None:
    """Return the workload with this singular, plural or short name, in any case."""
    for workload in _WORKLOADS:
        singular = workload.name.lower()
        if spelling.lower() in (singular, f"{singular}s", workload.short_name):
            return workload
    return None


def _is_item_or_group_kind(kind: str) -> bool:
    return kind.lower() in options.KINDS or kind.lower() in options.GROUP_KINDS


def _parse_subject(value: str) -> tuple[str, str]:
    """Parse `NAME` or `KIND/NAME` into kind and name. An unknown kind may own Pods. Raises BadParameter."""
    if value and "/" not in value:
        return ANY_KIND, value

    prefix, _, name = value.partition("/")
    kind, _, api_group = prefix.partition(".")
    if _is_item_or_group_kind(kind):
        return options.item_or_group(f"{kind}/{name}")
    # With a capital letter or an API group, it may be a custom resource, such as Knative's Service.
    if not api_group and _is_kind_without_pods(kind):
        raise click.BadParameter(f"{value!r} is no workload; ask about a Pod, a workload, a Run or a group")

    is_malformed = not kind or not name or "/" in name
    if is_malformed:
        return options.item_or_group(value)  # raises the same error as in the other commands
    workload = _find_workload(kind)
    return (workload.name if workload else kind), name


def _is_kind_without_pods(kind: str) -> bool:
    possible_singulars = (kind, kind.removesuffix("s"), kind.removesuffix("es"))
    return any(singular in _KINDS_WITHOUT_PODS for singular in possible_singulars)


def _may_start_with_namespace(value: str) -> bool:
    """Whether the part before the slash may be a namespace by mistake, as in `team/a`, and not a kind."""
    prefix, _, _ = value.partition("/")
    if prefix[:1].isupper() or "." in prefix:
        return False  # no namespace has such a name
    workload = _find_workload(prefix)
    return workload is None or workload.is_tentative


def is_workload(named: tuple[str, str]) -> bool:
    """Return whether a (kind, name) pair refers to a controller of Pods, such as a Deployment."""
    kind, _ = named
    return kind not in (ANY_KIND, *options.KINDS.values()) and not options.is_group(named)
