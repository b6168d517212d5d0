"""The options and argument parsers that several verbs share.

Most verbs end their decorators with `pass_read_session` or `pass_session`, which turn the connection options into a
`Session`. The parsers turn an argument such as `pod/web-1` into a kind and a name: `("Pod", "web-1")`.
"""

import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import wraps
from typing import Any, Final, TypeVar

import click

from berth.cli.lazy import is_plugin
from berth.cli.session import KUBERNETES
from berth.cli.target import Target
from berth.cli.verbose import verbose_option
from berth.durations import seconds_of

F = TypeVar("F", bound=Callable[..., Any])
# The kind for each word that may precede the name of an item.
KINDS: Final = {
    **dict.fromkeys(("run", "runs"), "Run"),
    **dict.fromkeys(("pod", "pods", "po"), "Pod"),
}
_CONTEXT: Final = "Context in Berth's configuration file."
_CONTEXT_OF_READS: Final = "Context in Berth's configuration file (with --cluster kubernetes: in the kubeconfig)."
ANY_KIND: Final = ""
"""The kind of a bare name, such as `web-1`. The command must look up what has that name."""
ANY_GROUP: Final = "group"
"""The kind of `group/NAME`, which may be a PodGroup or a CompositePodGroup."""
# The kind for each word that may precede the name of a group, such as "podgroups".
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


def with_kind_prefix(words: Sequence[str], is_kind: Callable[[str], bool]) -> list[str]:
    """Turn kubectl's `KIND NAME...` into `KIND/NAME...`. Other words are returned as they are."""
    if len(words) > 1 and is_kind(words[0]) and not any("/" in word for word in words):
        return [f"{words[0]}/{name}" for name in words[1:]]
    return list(words)


def is_item_kind(word: str) -> bool:
    """Whether a word names Pods or Runs."""
    return word.lower() in KINDS


def any_item(value: str) -> tuple[str, str]:
    """Like `item_name`, for a command that only reads: a bare name has ANY_KIND. Raises BadParameter."""
    return (ANY_KIND, value) if value and "/" not in value else item_name(value)


def one_subject(metavar: str, *, groups: bool = False) -> Callable[[F], F]:
    """Add the optional argument `item`, which is `NAME`, `KIND/NAME` or `KIND NAME`.

    The command gets a pair of kind and name, or None. With `groups`, the argument may also name a group.
    """

    def parse(_context: click.Context, _argument: click.Parameter, words: Sequence[str]) -> tuple[str, str] | None:
        names = with_kind_prefix(words, lambda word: is_item_kind(word) or (groups and word.lower() in GROUP_KINDS))
        if len(names) > 1:
            raise click.UsageError(f"name one item, not {len(names)}")
        if not names:
            return None
        group = group_name(names[0]) if groups else None
        return group or any_item(names[0])

    return click.argument("item", nargs=-1, callback=parse, metavar=metavar)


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
    kind, _ = named
    return kind in GROUP_KINDS.values()


def pass_session(command: F) -> F:
    """Add the connection options, and pass them to the command as one `session`. --cluster is refused."""
    return _with_session(command, is_read=False)


def pass_read_session(command: F) -> F:
    """Like `pass_session`, for a read-only command, which also accepts --cluster and --kubeconfig."""
    return _with_session(command, is_read=True)


def _with_session(command: F, *, is_read: bool) -> F:
    # As in kubectl, the rarer options are listed only once, in the help of the program.
    @click.option(
        "--cluster",
        multiple=True,
        hidden=not is_read,
        metavar="kubernetes|FILE|DIR|-",
        help="Answer without a server; see `berth --help`.",
    )
    @click.option("--kubeconfig", default="", metavar="FILE", hidden=True)
    @click.option("--config", default="", metavar="FILE", hidden=True)
    @click.option("--scheduler-config", default="", metavar="FILE", hidden=True)
    @click.option("--as", "as_user", default="", hidden=True)
    @click.option("--as-group", "as_groups", multiple=True, hidden=True)
    @click.option(
        "-s", "--server", metavar="HOST:PORT", help="Server address, or unix:///PATH.  [default: 127.0.0.1:50051]"
    )
    @click.option("--context", metavar="NAME", help=_CONTEXT_OF_READS if is_read else _CONTEXT)
    @click.option("--timeout", type=seconds, default="10s", hidden=True)
    @verbose_option
    @wraps(command)
    def wrapped(
        cluster: tuple[str, ...],
        kubeconfig: str,
        config: str,
        scheduler_config: str,
        server: str | None,
        context: str | None,
        timeout: float,
        as_user: str,
        as_groups: tuple[str, ...],
        **kwargs: Any,
    ) -> Any:
        cluster = tuple(dict.fromkeys(filter(None, cluster)))  # without empty and repeated values
        if KUBERNETES in cluster and len(cluster) > 1:
            raise click.UsageError(f"--cluster {KUBERNETES} cannot be merged with files")
        invoked = click.get_current_context()
        reading_flags = {"--cluster": cluster, "--kubeconfig": kubeconfig, "--as": as_user or as_groups}
        if not is_read and any(reading_flags.values()):
            flag = next(flag for flag, value in reading_flags.items() if value)
            raise click.UsageError(f"{invoked.info_name} needs a Berth server, and {flag} only reads: use --server")
        is_version = invoked.info_name == "version"
        has_namespace_option = "namespace" in kwargs
        # If `kubectl berth` finds no server, a read-only verb reads the cluster instead. That serves `version`, and the
        # verbs with -n, which are about the cluster's objects. It cannot serve `dump`, which is about a server's state.
        may_fall_back = is_read and (has_namespace_option or is_version)
        namespace = kwargs.pop("namespace", None)
        everywhere = kwargs.get("everywhere", False)
        # The first --cluster selects the target. Any further ones are files, which the session merges with the first.
        first_cluster = cluster[0] if cluster else ""
        more_clusters = cluster[1:]
        target = Target(
            cluster=first_cluster,
            kubeconfig=kubeconfig,
            server=server,
            context=context,
            namespace=namespace,
            as_user=as_user,
            as_groups=as_groups,
            is_version=is_version,
        )
        session = target.session(
            os.environ, timeout, is_plugin=is_plugin(invoked), may_fall_back=may_fall_back, everywhere=everywhere
        )
        if (config or scheduler_config) and not session.cluster:
            flag = "--config" if config else "--scheduler-config"
            raise click.UsageError(f"{flag} goes with --cluster: a server uses its own configuration")
        return command(
            replace(session, more_clusters=more_clusters, config=config, scheduler_config=scheduler_config), **kwargs
        )

    return wrapped  # type: ignore[return-value]  # click's decorators keep no signature


def namespace_option(command: F) -> F:
    """Add -n. Place this decorator above `pass_session` or `pass_read_session`, which consume the option's value."""
    return click.option("-n", "--namespace", metavar="NAME", help="Namespace to use.  [default: default]")(command)


def output(*forms: str, default: str) -> Callable[[F], F]:
    """Add -o with the given output formats."""
    return click.option(
        "-o",
        "--output",
        "output_format",
        type=click.Choice(forms),
        default=default,
        show_default=True,
        help="Output format.",
    )


optional_item = one_subject("[[run/|pod/]NAME]")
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
