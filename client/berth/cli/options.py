"""The options and argument parsers that several verbs share."""

import os
from collections.abc import Callable
from dataclasses import replace
from functools import wraps
from typing import Any, Final, TypeVar

import click

from berth.cli.session import KUBERNETES
from berth.cli.target import Target
from berth.durations import seconds_of

F = TypeVar("F", bound=Callable[..., Any])
KINDS: Final = {
    **dict.fromkeys(("run", "runs"), "Run"),
    **dict.fromkeys(("pod", "pods", "po"), "Pod"),
}
_PLUGIN: Final = "kubectl-berth"
_CONTEXT: Final = "Context in Berth's configuration file."
_CONTEXT_OF_READS: Final = "Context in Berth's configuration file (with --cluster kubernetes: in the kubeconfig)."
ANY_GROUP: Final = "group"
GROUP_KINDS: Final = {
    prefix: kind
    for kind in (ANY_GROUP, "PodGroup", "CompositePodGroup")
    for prefix in (kind.lower(), f"{kind.lower()}s")
}


def seconds(value: str) -> float:
    """Parse a duration into seconds. Raises BadParameter."""
    try:
        return seconds_of(value)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def item_name(value: str) -> tuple[str, str]:
    """Parse `run/NAME`, `pod/NAME` or `NAME` (a Run) into kind and name. Raises BadParameter."""
    prefix, slash, name = value.rpartition("/")
    kind = KINDS.get(prefix.lower()) if slash else "Run"
    if kind is None:
        raise click.BadParameter(f"{prefix!r} is not a kind of item; write run/NAME or pod/NAME, with -n NAMESPACE")
    if not name:
        raise click.BadParameter(f"{value!r} has no name; write run/NAME or pod/NAME")
    return kind, name


def group_name(value: str) -> tuple[str, str] | None:
    """Parse `group/NAME`, `podgroup/NAME` or `compositepodgroup/NAME`, or return None. Raises BadParameter."""
    prefix, _, name = value.rpartition("/")
    kind = GROUP_KINDS.get(prefix.lower())
    if kind is not None and not name:
        raise click.BadParameter(f"{value!r} has no name; write group/NAME")
    return None if kind is None else (kind, name)


def item_or_group(value: str) -> tuple[str, str]:
    """Parse the name of an item or a group into kind and name."""
    return group_name(value) or item_name(value)


def is_group(named: tuple[str, str]) -> bool:
    """Return whether a (kind, name) pair refers to a group."""
    return named[0] in GROUP_KINDS.values()


def connected(command: F) -> F:
    """Add the connection options, and pass them to the command as one `session`. --cluster is refused."""
    return _with_session(command, is_read=False)


def reads(command: F) -> F:
    """Like `connected`, for a read-only command, which also accepts --cluster and --kubeconfig."""
    return _with_session(command, is_read=True)


def _with_session(command: F, *, is_read: bool) -> F:
    @click.option(
        "--cluster",
        multiple=True,
        hidden=not is_read,
        metavar="kubernetes|FILE|DIR|-",
        help="Read your cluster, manifests or a dump directly, instead of calling a server. Repeat it to merge files.",
    )
    @click.option(
        "--kubeconfig",
        default="",
        hidden=not is_read,
        metavar="FILE",
        help="Kubeconfig; implies --cluster kubernetes.",
    )
    @click.option(
        "--config",
        default="",
        hidden=not is_read,
        metavar="FILE",
        help="Server configuration, for --cluster.",
    )
    @click.option(
        "--scheduler-config",
        default="",
        hidden=not is_read,
        metavar="FILE",
        help="kube-scheduler's configuration, for --cluster.",
    )
    @click.option(
        "-s", "--server", metavar="HOST:PORT", help="Server address, or unix:///PATH.  [default: 127.0.0.1:50051]"
    )
    @click.option("--context", metavar="NAME", help=_CONTEXT_OF_READS if is_read else _CONTEXT)
    @click.option(
        "--timeout", type=seconds, default="10s", metavar="TIME", help="Timeout of each call.  [default: 10s]"
    )
    @wraps(command)
    def wrapped(
        cluster: tuple[str, ...],
        kubeconfig: str,
        config: str,
        scheduler_config: str,
        server: str | None,
        context: str | None,
        timeout: float,
        **kwargs: Any,
    ) -> Any:
        cluster = tuple(dict.fromkeys(filter(None, cluster)))
        if KUBERNETES in cluster and len(cluster) > 1:
            raise click.UsageError(f"--cluster {KUBERNETES} cannot be merged with files")
        invoked = click.get_current_context()
        if not is_read and (cluster or kubeconfig):
            flag = "--cluster" if cluster else "--kubeconfig"
            raise click.UsageError(f"{invoked.info_name} needs a Berth server, and {flag} only reads: use --server")
        # Only verbs with a namespace fall back to reading the cluster directly. The others, `dump` and `version`, are
        # about the server itself.
        is_plugin = (invoked.find_root().info_name or "").startswith(_PLUGIN)
        may_fall_back = is_read and is_plugin and "namespace" in kwargs
        target = Target(cluster[0] if cluster else "", kubeconfig, server, context, kwargs.pop("namespace", None))
        everywhere = kwargs.get("everywhere", False)
        session = target.session(os.environ, timeout, may_fall_back=may_fall_back, everywhere=everywhere)
        if (config or scheduler_config) and not session.cluster:
            flag = "--config" if config else "--scheduler-config"
            raise click.UsageError(f"{flag} goes with --cluster: a server uses its own configuration")
        return command(replace(session, more=cluster[1:], config=config, scheduler_config=scheduler_config), **kwargs)

    return wrapped  # type: ignore[return-value]  # click's decorators keep no signature


def namespaced(command: F) -> F:
    """Add -n. Place this decorator above `connected` or `reads`, which consume the option's value."""
    return click.option("-n", "--namespace", metavar="NAME", help="Namespace to use.  [default: default]")(command)


def output(*forms: str, default: str) -> Callable[[F], F]:
    """Add -o with the given output formats."""
    return click.option(
        "-o", "--output", "form", type=click.Choice(forms), default=default, show_default=True, help="Output format."
    )


optional_item = click.argument("item", type=item_name, metavar="[[run/|pod/]NAME]", required=False)
owner_token_option = click.option(
    "--owner-token",
    default="",
    metavar="WORD",
    help="Keeps your reservations apart from those of others who use the same credentials."
    " Use the same word to reserve, bind and release.",
)
profile_option = click.option("--profile", default="", metavar="NAME", help="Scheduling profile to use.")
exit_code_option = click.option("--exit-code", is_flag=True, help="Exit with 3 if it would not be placed.")
all_namespaces = click.option("-A", "--all-namespaces", "everywhere", is_flag=True, help="Include all namespaces.")
no_headers = click.option("--no-headers", is_flag=True, help="Omit the header line.")
