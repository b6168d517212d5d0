"""`-v` shows what a command reads, on standard error, and never a credential."""

import json

import pytest

from testkit.cli import Cluster, berth
from testkit.cluster.kubeconfigs import kubeconfig
from testkit.fakes.static_api import CAUSE, static_api
from testkit.pods import node_json

HIDDEN = "not-to-be-shown" * 20
VERSION = "client.authentication.k8s.io/v1"
PRINTED = json.dumps({"apiVersion": VERSION, "kind": "ExecCredential", "status": {"token": HIDDEN}})
PLUGIN = {"apiVersion": VERSION, "command": "echo", "args": [PRINTED], "env": [{"name": "KEY", "value": HIDDEN}]}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("user", "in_url", "want"),
    [
        pytest.param({"token": HIDDEN}, "", "/config\n", id="token"),
        pytest.param({"tokenFile": "token"}, "", "/token\n", id="token file"),
        pytest.param({"token": "a" * 9, "tokenFile": HIDDEN}, "", "context me", id="token in place of its path"),
        pytest.param({"username": "me", "password": HIDDEN}, "", "call ExplainPending", id="password"),
        pytest.param({}, f"me:{HIDDEN}@", "API server http://127.0.0.1:", id="password in the URL"),
        pytest.param({"exec": PLUGIN}, "", "run echo for credentials", id="exec plugin"),
    ],
)
def test_requests_are_shown_without_credentials(user, in_url, want, tmp_path):
    (tmp_path / "token").write_text(HIDDEN)
    with static_api() as api:
        file = kubeconfig(tmp_path, {"server": api.url.replace("//", f"//{in_url}")}, me=user)
        result = berth("why", "-A", "-v", "--kubeconfig", file)
    assert CAUSE in result.stdout
    assert "debug: GET /api/v1/nodes?" in result.stderr
    assert want in result.stderr
    (authorization,) = api.authorizations
    assert authorization.split()[1] not in result.output
    assert HIDDEN[:15] not in result.output


@pytest.mark.parametrize(
    "line",
    [
        "get nodes -o json -v --cluster FILE",
        "-v get nodes --cluster FILE",
        "-n ns --verbose --cluster FILE get nodes -v",
        "-v workload lint FILE",
        "workload lint -v FILE",
        "replay -v FILE",
    ],
)
def test_it_only_adds_to_standard_error_and_ends_with_the_command(line, tmp_path):
    path = Cluster(tmp_path, node_json()).path.rename(tmp_path / "a\x1b[2J.json")
    words = [str(path) if word == "FILE" else word for word in line.split()]
    verbose = berth(*words)
    quiet = berth(*(word for word in words if word not in ("-v", "--verbose")))
    assert (verbose.exit_code, verbose.stdout) == (quiet.exit_code, quiet.stdout)
    (shown,) = (line for line in verbose.stderr.splitlines() if line.startswith(f"debug: read {tmp_path}"))
    assert "[2J.json" in shown
    assert shown.isprintable()
    assert "debug:" not in quiet.stderr
