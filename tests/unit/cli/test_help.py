"""Help fits on one screen and has examples. Commands that call no server do not import gRPC."""

import subprocess
import sys
from importlib.metadata import version

import click
import pytest

from berth.cli import VERBS, main
from testkit.cli import berth

SCREEN = (40, 100)
OF_SERVERS = [verb for verb in VERBS if verb != "workload"]


@pytest.mark.parametrize("verb", OF_SERVERS)
def test_help_fits_a_screen_and_has_an_example(verb: str) -> None:
    lines = berth(verb, "--help").stdout.splitlines()
    assert len(lines) <= SCREEN[0]
    assert max(map(len, lines)) <= SCREEN[1]
    after = lines[lines.index("  Examples:") + 1]
    assert f"berth {verb}" in after


def test_the_list_of_verbs_says_what_they_say() -> None:
    """VERBS duplicates each command's summary so that `--help` imports nothing. Each entry must name a real command."""
    shown = berth("--help").stdout
    for verb, (_, line) in VERBS.items():
        command = main.get_command(click.Context(main), verb)
        assert command is not None
        assert command.name == verb
        assert f"{verb:<12}{line}" in shown
    assert main.get_command(click.Context(main), "nope") is None


@pytest.mark.one_in(3)
@pytest.mark.parametrize("arguments", [["--help"], ["get", "--help"], ["completion", "bash"], ["version", "--client"]])
def test_imports_no_grpc_before_a_server_is_called(arguments: list[str]) -> None:
    """Skipping these imports keeps help and completion fast."""
    program = (
        "import sys; from berth.cli import main; main(sys.argv[1:], standalone_mode=False);"
        "sys.exit(bool({'grpc', 'google.protobuf', 'yaml', 'asyncio'} & {*sys.modules} - {'asyncio'}))"
    )
    done = subprocess.run([sys.executable, "-c", program, *arguments], capture_output=True, check=False)  # noqa: S603 - ours
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.parametrize(
    ("shell", "want"), [("bash", "complete -o nosort -F"), ("zsh", "#compdef berth"), ("fish", "complete")]
)
def test_completion(shell: str, want: str) -> None:
    assert want in berth("completion", shell).stdout


def test_version_of_the_program() -> None:
    """`--client` needs no server."""
    assert berth("version", "--client").stdout.split()[:2] == ["client:", version("berth-scheduler")]


def test_help_says_what_a_run_is() -> None:
    assert "A Run is a task of kruntimes" in berth("--help").stdout
