"""The fields of a kubeconfig file that Berth reads, as msgspec decodes them. `kubeconfig` reads and merges files."""

from typing import Any, Literal
from urllib.parse import SplitResult, urlsplit

from msgspec import Struct, field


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

    @property
    def has_scheme(self) -> bool:
        """Whether `server` is a URL, and not only a host with an optional port."""
        return "://" in self.server

    @property
    def url(self) -> SplitResult:
        """The parts of `server`. As in kubectl, the default scheme is http, even with a CA. Raises ValueError."""
        return urlsplit(self.server if self.has_scheme else f"http://{self.server}")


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


class AuthProvider(Struct):
    """The older way to get a token, which exec plugins replace."""

    name: str = ""
    config: dict[str, Any] = {}

    @property
    def settings(self) -> dict[str, str]:
        """`config` as text. YAML reads an unquoted `expiry` as a time."""
        return {key: str(value) for key, value in self.config.items()}


class KubeconfigUser(Struct, rename="kebab"):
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
    auth_provider: AuthProvider = field(default_factory=AuthProvider)
    exec: Exec | None = None


class ContextEntry(Struct):
    """An entry of `contexts`. It refers to a cluster and a user by their names."""

    cluster: str = ""
    user: str = ""
    namespace: str = ""


class _NamedCluster(Struct):
    name: str = ""
    cluster: Cluster = field(default_factory=Cluster)


class _NamedUser(Struct):
    name: str = ""
    user: KubeconfigUser = field(default_factory=KubeconfigUser)


class _NamedContext(Struct):
    name: str = ""
    context: ContextEntry = field(default_factory=ContextEntry)


class KubeconfigFile(Struct, rename="kebab"):
    """A whole kubeconfig file."""

    current_context: str = ""
    clusters: tuple[_NamedCluster, ...] = ()
    users: tuple[_NamedUser, ...] = ()
    contexts: tuple[_NamedContext, ...] = ()
