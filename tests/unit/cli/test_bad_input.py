"""Errors name the problem and the fix in one line. The exit code is 2 for usage errors, and 1 otherwise."""

from pathlib import Path

import pytest

from berth.extras import INSTALL
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster, berth
from testkit.paths import QUICKSTART

UNREACHABLE = "127.0.0.1:1"


@pytest.mark.parametrize(
    ("arguments", "want"),
    [
        pytest.param(["score"], "name one item, or give its manifest with -f", id="nothing-asked"),
        pytest.param(["why", "a", "-A"], "-A and -l cannot be used with", id="name-everywhere"),
        pytest.param(["why", "a", "-f", "x"], "name one item, or give its manifest with -f", id="both"),
        pytest.param(
            ["why", "team/a", "--cluster", str(QUICKSTART)],
            "'team' is not a kind of item; write run/NAME or pod/NAME",
            id="kind",
        ),
        pytest.param(["score", "team/a"], "'team' is not a kind of item; write run/NAME or pod/NAME", id="score-kind"),
        pytest.param(["why", "pvc/a"], "ask about a Pod, a workload, a Run or a group", id="no-workload"),
        pytest.param(["score", "run/"], "'run/' has no name", id="no-name"),
        pytest.param(["get", "jobs"], "is not one of 'runs'", id="no-such-list"),
        pytest.param(["get", "runs", "-o", "xml"], "is not one of 'table'", id="no-such-form"),
        pytest.param(["get", "runs", "--timeout", "soon"], "'soon' is not a duration such as 90s", id="time"),
        pytest.param(["plan"], "name items, or give manifests with -f", id="plan-nothing"),
        pytest.param(["plan", "-f", "x.yaml"], "-f: a manifest is for --dry-run only", id="plan-a-manifest"),
        pytest.param(
            ["plan", "a", "--cluster", "x"], "--cluster is read-only: add --dry-run", id="plan-without-a-server"
        ),
        pytest.param(["bind", "a"], "name an item and a candidate, or a --reservation", id="bind-half"),
        pytest.param(["nope"], "No such command 'nope'", id="verb"),
        pytest.param(["lint", "a.yaml"], "Did you mean 'workload lint'?", id="a subcommand as a verb"),
    ],
)
def test_wrong_command_lines(arguments: list[str], want: str) -> None:
    """Exit code 2, without a call to a server. Only the cluster shows that `team` is no custom kind."""
    result = berth(*arguments)
    assert (result.exit_code, want in result.stderr, result.stdout) == (2, True, "")


@pytest.mark.parametrize(
    ("arguments", "text", "want"),
    [
        pytest.param(
            ["why", "nope"],
            "",
            "error: there is no Run, Pod, group or workload nope in namespace ns.",
            id="item",
        ),
        pytest.param(["why", "-f", "-"], "a: [", "error: stdin: line 2: broken YAML", id="broken-manifest"),
        pytest.param(["why", "-f", "-"], "", "error: stdin: the file has no objects", id="empty-manifest"),
        pytest.param(
            ["why", "-f", "-"], "- 1", "error: stdin: document 1: must be an object with kind", id="no-object"
        ),
        pytest.param(
            ["score", "-f", "-"],
            "kind: Run\n---\nkind: Run",
            "error: -: has 2 objects to place; give one, or use",
            id="two-objects",
        ),
        pytest.param(["why", "-f", "none.yaml"], "", "error: none.yaml: No such file or directory", id="no-file"),
        pytest.param(["filter", "a", "--profile", "x"], "", "error: read.profile", id="profile"),
    ],
)
def test_what_is_asked_wrongly(tmp_path: Path, arguments: list[str], text: str, want: str) -> None:
    """The CLI exits with 1 and prints one line, which is the server's message if there is one."""
    result = Cluster(tmp_path, runtime_pod(), run()).ask(*arguments, text=text)
    assert result.stderr.startswith(want), result.stderr
    assert (result.exit_code, result.stderr.count("\n")) == (1, 1)


def test_no_server() -> None:
    """The error names the address, and explains how to set another."""
    result = berth("get", "runs", "-s", UNREACHABLE, "--timeout", "5")
    assert (result.exit_code, result.stderr.count("\n")) == (1, 1)
    assert result.stderr.startswith(f"error: no answer from {UNREACHABLE} (")
    assert result.stderr.endswith("--server or BERTH_SERVER, or read without a server: --cluster kubernetes\n")


def test_certificates_that_are_not_there(tmp_path: Path) -> None:
    result = berth("get", "runs", BERTH_CA_FILE=str(tmp_path / "none"))
    assert result.stderr == f"error: {tmp_path}/none: No such file or directory\n"


@pytest.mark.parametrize("cluster", ["none.yaml", "kubernetes"])
def test_no_cluster(cluster: str) -> None:
    """An unreadable `--cluster` source is a one-line error."""
    result = berth("get", "runs", "--cluster", cluster)
    assert (result.exit_code, result.stderr.count("\n")) == (1, 1)
    assert result.stderr.startswith("error: ")


def test_without_the_package_of_the_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the package to install."""

    def missing(name: str) -> None:
        raise ImportError(name)

    monkeypatch.setattr("berth.embedded.import_module", missing)
    result = berth("get", "runs", "--cluster", "x.yaml")
    assert result.stderr == f"error: this needs the extra [server]: {INSTALL}\n"
