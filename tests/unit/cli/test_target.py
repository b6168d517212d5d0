"""What a command talks to: a server, or the cluster of a kubeconfig."""

import socket
from tempfile import TemporaryDirectory

import pytest
import yaml

from berth.cli.connection.session import Session
from berth.v1.inspection_service_pb2 import ClusterInfo, GetServerInfoResponse
from berth_server.app.serve import _private_socket
from testkit.cli import berth

KUBECONFIG = {
    "current-context": "dev",
    "clusters": [{"name": "c", "cluster": {"server": "https://unused.invalid"}}],
    "contexts": [
        {"name": "dev", "context": {"cluster": "c", "namespace": "of-dev"}},
        {"name": "prod", "context": {"cluster": "c", "namespace": "of-prod"}},
        {"name": "plain", "context": {"cluster": "c"}},
    ],
}
PLUGIN = "kubectl-berth"
PROD = "contexts: {prod: {server: 'prod:1', namespace: ours}}\n"


@pytest.fixture
def default_address(monkeypatch):
    """Move the default address to a port of this test, which refuses connections until `listen` is called."""
    with socket.socket() as ours:
        ours.bind(("127.0.0.1", 0))
        monkeypatch.setattr("berth.cli.connection.settings.DEFAULT_SERVER", f"127.0.0.1:{ours.getsockname()[1]}")
        yield ours


@pytest.fixture
def chosen(tmp_path, monkeypatch, default_address):
    """Run a command up to its first call; return (the server or kubeconfig context, the namespace), or the error."""
    sessions = []

    def record(session, *_):
        sessions.append(session)
        raise SystemExit(0)

    monkeypatch.setattr(Session, "_run", record)
    (tmp_path / "kube").write_text(yaml.safe_dump(KUBECONFIG))

    def run(line, config="", **environment):
        environment.setdefault("KUBECONFIG", str(tmp_path / "kube"))
        if config:
            (tmp_path / "berth").write_text(config)
            environment["BERTH_CONFIG"] = str(tmp_path / "berth")
        program, *words = line.format(kube=tmp_path / "kube").split()
        result = berth(*words, program=program, **environment)
        if not sessions:
            return result.exit_code, result.stderr
        source, settings = sessions[0].kubernetes, sessions[0].settings
        server = "default server" if settings.server.startswith("127.") else settings.server
        return sessions[0].cluster or server if source is None else f"kube {source.context}".strip(), settings.namespace

    return run


CHOICES = {
    "a-script-never-falls-back": ("berth why a", {}, ("default server", "default")),
    "explicit": ("berth why a --cluster kubernetes", {}, ("kube", "of-dev")),
    "kubeconfig-implies-it": ("berth why a --kubeconfig {kube}", {"KUBECONFIG": None}, ("kube", "of-dev")),
    "explicit-over-variable": ("berth why a --cluster kubernetes", {"BERTH_SERVER": "s:1"}, ("kube", "of-dev")),
    "kube-context": ("berth why a --cluster kubernetes --context prod", {"config": PROD}, ("kube prod", "of-prod")),
    "berth-context": ("berth why a --context prod", {"config": PROD}, ("prod:1", "ours")),
    "no-namespace": ("berth why a --cluster kubernetes --context plain", {}, ("kube plain", "default")),
    "namespace-option": ("berth why a --cluster kubernetes -n x", {"BERTH_NAMESPACE": "y"}, ("kube", "x")),
    "namespace-variable": ("berth why a --cluster kubernetes", {"BERTH_NAMESPACE": "y"}, ("kube", "y")),
    "impersonation-implies-it": ("berth why a --as dev", {}, ("kube", "of-dev")),
    "plugin": (f"{PLUGIN} why a", {}, ("kube", "of-dev")),
    "plugin-kube-context": (f"{PLUGIN} why a --context prod", {}, ("kube prod", "of-prod")),
    "plugin-berth-context": (f"{PLUGIN} why a --context prod", {"config": PROD}, ("prod:1", "ours")),
    "plugin-unused-context": (f"{PLUGIN} why a", {"config": PROD}, ("kube", "of-dev")),
    "plugin-current-context": (f"{PLUGIN} why a", {"config": PROD + "current-context: prod"}, ("prod:1", "ours")),
    "plugin-context-variable": (f"{PLUGIN} why a", {"config": PROD, "BERTH_CONTEXT": "prod"}, ("prod:1", "ours")),
    "plugin-server-option": (f"{PLUGIN} why a -s s:1", {}, ("s:1", "default")),
    "plugin-server-variable": (f"{PLUGIN} why a", {"BERTH_SERVER": "s:1"}, ("s:1", "default")),
    "plugin-files": (f"{PLUGIN} why a --cluster x.yaml", {}, ("x.yaml", "default")),
    "plugin-dump": (f"{PLUGIN} dump -", {}, ("default server", "default")),
    "plugin-bind": (f"{PLUGIN} bind a b", {}, ("default server", "default")),
    "plugin-reserving-plan": (f"{PLUGIN} plan a", {}, ("default server", "of-dev")),
    "plugin-dry-run": (f"{PLUGIN} plan a --dry-run", {}, ("kube", "of-dev")),
    "doctor": ("berth doctor --kubeconfig {kube}", {}, ("kube", "of-dev")),
    "plugin-watch": (f"{PLUGIN} get pods -w", {}, ("default server", "of-dev")),
}


@pytest.mark.parametrize(("line", "given", "want"), CHOICES.values(), ids=CHOICES)
def test_choice(chosen, line, given, want):
    assert chosen(line, **given) == want


DEFAULT = "127.0.0.1"
AT_A_TERMINAL = {
    "why": ("why a", {}, "kubernetes"),
    "why-everywhere": ("why -A", {}, "kubernetes"),
    "ui": ("ui", {}, "kubernetes"),
    "windows-home": ("why a", {"KUBECONFIG": None, "HOME": None, "USERPROFILE": "."}, "kubernetes"),
    "another-verb": ("get pods", {}, DEFAULT),
    "no-kubeconfig": ("why a", {"KUBECONFIG": None}, DEFAULT),
    "server-option": ("why a -s s:1", {}, "s"),
    "server-variable": ("ui", {"BERTH_SERVER": "s:1"}, "s"),
    "files": ("why a --cluster x.yaml", {}, "x.yaml"),
}


@pytest.mark.parametrize("situation", ["terminal", "script", "server-listens"])
@pytest.mark.parametrize(("line", "given", "want"), AT_A_TERMINAL.values(), ids=AT_A_TERMINAL)
def test_why_and_ui_use_the_kubeconfig_at_a_terminal(
    default_address, tmp_path, monkeypatch, situation, line, given, want
):
    sources = []

    def record(session, *_, **__):
        sources.append(session.cluster or session.settings.server.partition(":")[0])
        raise SystemExit(0)

    monkeypatch.setattr(Session, "_run", record)
    monkeypatch.setattr("berth.ui.server.run", record)
    monkeypatch.chdir(tmp_path)
    (tmp_path / ".kube").mkdir()
    (tmp_path / ".kube/config").write_text(yaml.safe_dump(KUBECONFIG))
    monkeypatch.setattr("berth.embedded.context_namespace", lambda *_: "of-dev")
    if situation != "script":
        monkeypatch.setattr("berth.cli.connection.target._is_at_terminal", lambda: True)
    if situation == "server-listens":
        default_address.listen()
    if situation != "terminal" and want == "kubernetes":
        want = DEFAULT

    result = berth(*line.split(), **{"KUBECONFIG": ".kube/config"} | given)
    assert sources == [want]
    assert ("using your kubeconfig" in result.stderr) == (want == "kubernetes")


@pytest.mark.parametrize(
    ("line", "listening", "want"),
    [
        pytest.param("berth get pending", ["socket"], "unix://", id="the private socket"),
        pytest.param("berth why a", ["socket"], "unix://", id="not the kubeconfig"),
        pytest.param(f"{PLUGIN} bind a b", ["socket"], "unix://", id="the plugin"),
        pytest.param("berth get pending", ["socket", "port"], "default server", id="the port goes first"),
        pytest.param("berth get pending", [], "default server", id="a killed server has left its socket"),
        pytest.param("berth get pending -s s:1", ["socket"], "s:1", id="a chosen server"),
    ],
)
def test_a_plain_serve_on_a_live_cluster_is_found(chosen, default_address, monkeypatch, line, listening, want):
    monkeypatch.setattr("berth.cli.connection.target._is_at_terminal", lambda: True)
    monkeypatch.setattr("berth.cli.connection.target._why_default_server_is_wrong", lambda *_: "")
    with TemporaryDirectory() as home, socket.socket(socket.AF_UNIX) as private:  # tmp_path is too long for a socket
        monkeypatch.setenv("HOME", home)
        private.bind(str(_private_socket().path))
        for name in listening:
            {"socket": private, "port": default_address}[name].listen()
        assert chosen(line, HOME=home)[0].startswith(want)


def test_a_terminal_gets_the_kubeconfigs_namespace_but_no_guess_at_a_context(chosen, monkeypatch):
    monkeypatch.setattr("berth.cli.connection.target._is_at_terminal", lambda: True)
    assert chosen("berth why a --context typo")[0] == 1
    assert chosen("berth why a") == ("kube", "of-dev")


OURS, THEIRS = ClusterInfo(api_server="https://ours"), ClusterInfo(api_server="https://theirs")
DEMO = ClusterInfo(name="demo.yaml")
SERVER, DIRECT = ("default server", "default"), ("kube", "of-dev")
LISTENING = {
    "same-cluster": ("why a", OURS, {}, SERVER),
    "same-cluster-write": ("bind a b", OURS, {}, SERVER),
    "kubeconfig-context": ("why a --context prod", OURS, {}, ("kube prod", "of-prod")),
    "other-cluster": ("why a", THEIRS, {}, DIRECT),
    "demo": ("why a", DEMO, {}, DIRECT),
    "unnamed-cluster": ("why a", ClusterInfo(), {}, DIRECT),
    "demo-without-a-kubeconfig": ("why a", DEMO, {"KUBECONFIG": None}, SERVER),
    "demo-named": ("why a -s 127.0.0.1:1", DEMO, {}, SERVER),
    "write": ("bind a b", DEMO, {}, "serves demo.yaml; to use it anyway, add --server"),
    "reserving-plan": ("plan a", THEIRS, {}, "serves https://theirs; to use it anyway"),
    "watch": ("get pods -w", DEMO, {}, "serves demo.yaml"),
    "dump": ("dump -", ClusterInfo(), {}, "does not say which cluster it follows"),
}


@pytest.mark.parametrize(("line", "serves", "given", "want"), LISTENING.values(), ids=LISTENING)
def test_plugin_uses_an_unnamed_server_only_for_its_cluster(
    chosen, default_address, monkeypatch, line, serves, given, want
):
    async def is_cluster_of(*_, api_server, uid):
        return api_server == OURS.api_server

    record = Session._run
    probed = GetServerInfoResponse(cluster=serves)
    monkeypatch.setattr(Session, "_run", lambda session, *rest: probed if session.is_quiet else record(session, *rest))
    monkeypatch.setattr("berth.embedded.is_cluster_of", is_cluster_of)
    default_address.listen()
    got = chosen(f"{PLUGIN} {line}", **given)
    assert got == want if isinstance(want, tuple) else got[0] == 1 and want in got[1]


@pytest.mark.usefixtures("default_address")
def test_plugin_prints_its_version_without_a_server_or_a_kubeconfig():
    result = berth("version", program=PLUGIN)
    assert (result.exit_code, result.stdout.splitlines()[1].partition(",")[0]) == (0, "server: none found")


@pytest.mark.parametrize(
    ("words", "variable", "want"),
    [
        pytest.param((), "", (0, "server: none at"), id="no server is chosen"),
        pytest.param(("--server", "{}"), "", (1, "error: no answer"), id="the option names one"),
        pytest.param((), "{}", (1, "error: no answer"), id="the variable names one"),
    ],
)
def test_version_fails_only_if_a_chosen_server_is_missing(default_address, words, variable, want):
    address = f"127.0.0.1:{default_address.getsockname()[1]}"
    result = berth("version", *(word.format(address) for word in words), BERTH_SERVER=variable.format(address))
    client, server = result.output.splitlines()
    assert client.startswith("client: ")
    assert (result.exit_code, server[: len(want[1])]) == want


REFUSALS = {
    "bind": ("berth bind a b --cluster kubernetes", 2, "bind needs a Berth server, and --cluster only reads"),
    "reserve": ("berth reserve a b --cluster kubernetes", 2, "reserve needs a Berth server"),
    "release": ("berth release a --kubeconfig {kube}", 2, "release needs a Berth server"),
    "plan": ("berth plan a --cluster kubernetes", 2, "--cluster is read-only: add --dry-run"),
    "watch": ("berth get pods -w --cluster kubernetes", 2, "-w needs a server"),
    "with-server": ("berth why a --cluster kubernetes -s s:1", 2, "leave out --server"),
    "with-files": ("berth why a --cluster x.yaml --kubeconfig {kube}", 2, "goes with --cluster kubernetes"),
    "as-with-server": ("berth why a --as dev -s s:1", 2, "--as reads the cluster without a server"),
    "as-with-files": ("berth why a --as dev --cluster x.yaml", 2, "--as goes with --cluster kubernetes"),
    "group-alone": ("berth why a --as-group devs", 2, "--as-group needs --as"),
    "no-file": ("berth why a --kubeconfig {kube}.gone", 1, "there is no kubeconfig file"),
    "no-context": ("berth why a --cluster kubernetes --context x", 1, "there is no context 'x'"),
    "plugin-no-context": (f"{PLUGIN} why a --context x", 1, "found no Berth server, and cannot read the cluster"),
}


@pytest.mark.parametrize(("line", "code", "want"), REFUSALS.values(), ids=REFUSALS)
def test_refusal(chosen, line, code, want):
    got, message = chosen(line)
    assert (got, message.count("\n")) == (code, 1)
    assert want in message


@pytest.mark.parametrize("line", ["berth why a --cluster kubernetes", f"{PLUGIN} why a"])
def test_without_the_server_extra(chosen, monkeypatch, line):
    def missing(name):
        raise ImportError(name)

    monkeypatch.setattr("berth.embedded.import_module", missing)
    code, message = chosen(line)
    assert code == 1
    assert "needs the extra [server]" in message


def test_an_unreachable_api_server_is_one_error(tmp_path, default_address):
    url = f"https://127.0.0.1:{default_address.getsockname()[1]}"
    path = tmp_path / "kube"
    path.write_text(yaml.safe_dump({**KUBECONFIG, "clusters": [{"name": "c", "cluster": {"server": url}}]}))
    result = berth("why", "pod/a", "--kubeconfig", str(path))
    assert (result.exit_code, result.stdout, result.stderr.count("\n")) == (1, "", 1)
    assert result.stderr.startswith(f"error: cannot read the cluster of {path}: no connection to {url}")
