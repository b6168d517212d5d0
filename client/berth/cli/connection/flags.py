"""Checks the connection options that the verbs share, such as --server and --cluster, and builds a `Session`."""

import os
from dataclasses import dataclass, fields, replace
from typing import Any, Self

import click

from berth.cli.connection.session import KUBERNETES, Session
from berth.cli.connection.target import Target
from berth.cli.lazy import is_plugin


@dataclass(frozen=True, slots=True)
class ConnectionFlags:
    """The values of the connection options, under the names that click gives them. --cluster may be repeated."""

    cluster: tuple[str, ...]
    kubeconfig: str
    config: str
    scheduler_config: str
    server: str | None
    context: str | None
    timeout: float
    as_user: str
    as_groups: tuple[str, ...]

    @classmethod
    def pop_from(cls, arguments: dict[str, Any]) -> Self:
        """Take the connection options out of the arguments that click has parsed for a verb."""
        values = {field.name: arguments.pop(field.name) for field in fields(cls)}
        return cls(**values)

    def to_session(
        self, namespace: str | None, *, is_read: bool, has_namespace_option: bool, everywhere: bool
    ) -> Session:
        """Return the session of the running verb. Raises UsageError and CliError.

        `namespace` and `everywhere` are the values of -n and -A. `is_read` is true for a verb that changes nothing.
        """
        invocation = click.get_current_context()
        clusters = self._distinct_clusters()
        if KUBERNETES in clusters and len(clusters) > 1:
            raise click.UsageError(f"--cluster {KUBERNETES} cannot be merged with files")
        if not is_read:
            self._refuse_read_only_flags(invocation.info_name)

        # If `kubectl berth` finds no server, a read-only verb reads the cluster instead. That serves `version`, and the
        # verbs with -n, which are about the cluster's objects. It cannot serve `dump`, which is about a server's state.
        is_version = invocation.info_name == "version"
        may_fall_back = is_read and (has_namespace_option or is_version)

        # The first --cluster selects the target. Any further ones are files, which the session merges with the first.
        target = Target(
            cluster=clusters[0] if clusters else "",
            kubeconfig=self.kubeconfig,
            server=self.server,
            context=self.context,
            namespace=namespace,
            as_user=self.as_user,
            as_groups=self.as_groups,
            is_version=is_version,
            falls_back_at_terminal=invocation.info_name in ("why", "ui"),
        )
        session = target.session(
            os.environ,
            self.timeout,
            is_plugin=is_plugin(invocation),
            may_fall_back=may_fall_back,
            everywhere=everywhere,
        )
        if not session.cluster:
            self._refuse_configuration_flags()
        return replace(session, more_clusters=clusters[1:], config=self.config, scheduler_config=self.scheduler_config)

    def _distinct_clusters(self) -> tuple[str, ...]:
        non_empty = [value for value in self.cluster if value]
        return tuple(dict.fromkeys(non_empty))

    def _refuse_read_only_flags(self, verb: str | None) -> None:
        is_given_by_flag = {
            "--cluster": any(self.cluster),
            "--kubeconfig": bool(self.kubeconfig),
            "--as": bool(self.as_user or self.as_groups),
        }
        for flag, is_given in is_given_by_flag.items():
            if is_given:
                raise click.UsageError(f"{verb} needs a Berth server, and {flag} only reads: use --server")

    def _refuse_configuration_flags(self) -> None:
        if self.config or self.scheduler_config:
            flag = "--config" if self.config else "--scheduler-config"
            raise click.UsageError(f"{flag} goes with --cluster: a server uses its own configuration")
