"""Reads and merges kubeconfig files by the rules of kubectl.

If several files set `current-context`, or define a cluster, user or context with the same name, the first file wins.
Entries are never merged field by field. Relative paths are resolved against the file that defines the entry.
"""

import os
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, TypeVar

import msgspec
import yaml
from msgspec import Struct, field


class KubeconfigError(Exception):
    """The files do not describe a usable context. The message never contains a secret."""


class Extension(Struct):
    """Free-form data of a cluster, for example for an exec plugin."""

    name: str = ""
    extension: Any = None


class Cluster(Struct, rename="kebab"):
    """An entry of `clusters`. The `_data` fields are base64."""

    server: str = ""
    tls_server_name: str = ""
    insecure_skip_tls_verify: bool = False
    certificate_authority: str = ""
    certificate_authority_data: str = ""
    proxy_url: str = ""
    disable_compression: bool = False
    extensions: tuple[Extension, ...] = ()


class Variable(Struct):
    """An environment variable of an exec plugin."""

    name: str
    value: str = ""


class Exec(Struct, rename="camel"):
    """The command that prints a user's credentials."""

    command: str = ""
    api_version: str = ""
    args: tuple[str, ...] = ()
    env: tuple[Variable, ...] = ()
    install_hint: str = ""
    provide_cluster_info: bool = False
    interactive_mode: Literal["", "Never", "IfAvailable", "Always"] = ""


class User(Struct, rename="kebab"):
    """An entry of `users`. The `_data` fields are base64."""

    token: str = ""
    token_file: str = field(default="", name="tokenFile")
    client_certificate: str = ""
    client_certificate_data: str = ""
    client_key: str = ""
    client_key_data: str = ""
    username: str = ""
    password: str = ""
    as_user: str = field(default="", name="as")
    as_uid: str = ""
    as_groups: tuple[str, ...] = ()
    as_user_extra: dict[str, tuple[str, ...]] = {}
    auth_provider: dict[str, Any] = {}
    exec: Exec | None = None


class _Context(Struct):
    cluster: str = ""
    user: str = ""
    namespace: str = ""


class _NamedCluster(Struct):
    name: str = ""
    cluster: Cluster = field(default_factory=Cluster)


class _NamedUser(Struct):
    name: str = ""
    user: User = field(default_factory=User)


class _NamedContext(Struct):
    name: str = ""
    context: _Context = field(default_factory=_Context)


class _File(Struct, rename="kebab"):
    current_context: str = ""
    clusters: tuple[_NamedCluster, ...] = ()
    users: tuple[_NamedUser, ...] = ()
    contexts: tuple[_NamedContext, ...] = ()


@dataclass(frozen=True, slots=True, repr=False)
class Context:
    """A context with its cluster and user. All paths are absolute. `namespace` is empty if it sets none."""

    name: str
    namespace: str
    cluster: Cluster
    user: User


_T = TypeVar("_T")


def load_context(paths: Iterable[Path], name: str = "") -> Context:
    """Return the context `name` of the merged files, or their current context. Raises KubeconfigError."""
    files = [_read(path) for path in paths]
    name = name or next((file.current_context for file in files if file.current_context), "")
    contexts = _first_wins((each.name, each.context) for file in files for each in file.contexts)
    if name not in contexts:
        problem = f"there is no context {name!r}" if name else "current-context is not set"
        fix = f"pass --context with one of {', '.join(map(repr, sorted(contexts)))}" if contexts else "add a context"
        raise KubeconfigError(f"{problem}: {fix}")
    context = contexts[name]
    cluster = _first_wins((each.name, each.cluster) for file in files for each in file.clusters).get(context.cluster)
    if cluster is None:
        raise KubeconfigError(f"context {name!r} refers to cluster {context.cluster!r}: add it to clusters")
    if not cluster.server.startswith(("https://", "http://")):
        raise KubeconfigError(f"cluster {context.cluster!r}: set server to a URL such as https://example.com:6443")
    # Without a user, requests are anonymous.
    user = _first_wins((each.name, each.user) for file in files for each in file.users).get(context.user, User())
    if not user.as_user and (user.as_uid or user.as_groups or user.as_user_extra):
        raise KubeconfigError(f"user {context.user!r}: as-uid, as-groups and as-user-extra need a user name: set as")
    if user.exec is not None and not (user.exec.command and user.exec.api_version):
        raise KubeconfigError(f"user {context.user!r}: set exec.command and exec.apiVersion")
    return Context(name, context.namespace, cluster, user)


def _first_wins(entries: Iterable[tuple[str, _T]]) -> dict[str, _T]:
    return dict(reversed(list(entries)))


def _read(path: Path) -> _File:
    try:
        # Pass a stream: with a string, PyYAML's errors would quote the faulty line, which may hold a token.
        with path.open("rb") as stream:
            file = msgspec.convert(_without_nulls(yaml.safe_load(stream) or {}), _File)
    except (OSError, yaml.YAMLError, msgspec.ValidationError) as error:
        raise KubeconfigError(f"cannot read {path}: {' '.join(str(error).split())}") from None
    _resolve_paths(file, path.absolute().parent)
    return file


def _without_nulls(value: Any) -> Any:
    """Drop null fields: kubectl writes `env: null` and the like, and reads them as unset."""
    if isinstance(value, list):
        return [_without_nulls(each) for each in value]
    if isinstance(value, dict):
        return {k: v if k == "extension" else _without_nulls(v) for k, v in value.items() if v is not None}
    return value


def _resolve_paths(file: _File, folder: Path) -> None:
    def resolved(path: str) -> str:
        return path and os.path.normpath(folder / path)

    for cluster in (each.cluster for each in file.clusters):
        cluster.certificate_authority = resolved(cluster.certificate_authority)
    for user in (each.user for each in file.users):
        user.token_file = resolved(user.token_file)
        user.client_certificate = resolved(user.client_certificate)
        user.client_key = resolved(user.client_key)
        # A bare command name is looked up on the PATH.
        if user.exec is not None and os.sep in user.exec.command:
            user.exec.command = resolved(user.exec.command)
