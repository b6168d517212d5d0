"""`berth dump`, `berth replay`, and `--cluster` on a dump."""

import asyncio
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from berth.embedded import serving
from testkit.builders import run, runtime_pod
from testkit.calls.replays import dump_of
from testkit.cli import Terminal, berth, masked
from testkit.harness import Harness
from testkit.paths import QUICKSTART


@pytest.fixture
def dump(tmp_path: Path) -> Path:
    """A dump in which Run a went to the emptier of two Runtime Pods."""

    async def write() -> Path:
        harness = await Harness(
            runtime_pod("p1"), runtime_pod("p2"), run("old", on=runtime_pod("p1")), run("a")
        ).start()
        await harness.plan("a")
        return await dump_of(harness, tmp_path)

    return asyncio.run(write())


QUESTIONS = (
    "get candidates -A -o wide",
    "get nodes",
    "why resize-images -n web",
    "explain aggregate-decade -n data",
    "get runs -A -o name -l app",
    "get pending -n web",
    "score scorer-near -n data",
    "filter pod/forecast -n shop",
    "watch decisions -n web --once -o json",
)


async def answers(terminal: Terminal, *flags: str) -> dict[str, str]:
    return {line: masked((await terminal(*line.split(), *flags)).stdout) for line in QUESTIONS}


async def test_a_dump_answers_as_its_server_did(tmp_path: Path) -> None:
    """Lists, the queue, explanations, scores and decisions are the same offline as live."""
    path = tmp_path / "dump.json"
    async with serving(str(QUICKSTART), driver=True) as target:
        terminal = Terminal(target)
        # The driver and the timers keep working, so a dump counts only if the answers around it are the same.
        before, live = None, await answers(terminal)
        while before != live:
            path.unlink(missing_ok=True)
            assert (await terminal("dump", str(path), "--no-redact")).exit_code == 0
            before, live = live, await answers(terminal)
    assert path.stat().st_mode & 0o777 == 0o600
    assert all(live.values())
    assert await answers(terminal, "--cluster", str(path)) == live


def test_a_dump_can_be_piped(dump: Path) -> None:
    """Both `replay` and `--cluster` read a dump from stdin, and the latter shows its reservations."""
    text = dump.read_text()
    assert berth("replay", "-", text=text).stdout == "1 decision: 1 identical, 0 different\n"
    assert "run/a   p2" in berth("get", "reservations", "-A", "--cluster", "-", text=text).stdout


@pytest.mark.one_in(3)
@pytest.mark.parametrize("line", ["replay {dump}", "get runs --cluster {dump}", "get runs --cluster {files}"])
@pytest.mark.parametrize(("name", "want"), [("default", 0), ("Default", 1)])
def test_profiles_without_a_default_get_one_warning(dump: Path, line: str, name: str, want: int) -> None:
    """The built-in profile then answers, which the author of the file may not expect."""
    config = dump.with_name("config.yaml")
    config.write_text(f"profiles: [{{name: {name}}}]")
    result = berth(*line.format(dump=dump, files=QUICKSTART).split(), "--config", str(config))
    assert (result.exit_code, result.stderr.count("config.yaml: profiles: none is named default")) == (0, want)


def test_another_profile_shows_as_a_difference(dump: Path, tmp_path: Path) -> None:
    """Without LeastLoaded the candidates tie, and the first by name wins."""
    config = tmp_path / "config.yaml"
    config.write_text("profiles: [{name: default, plugins: {LeastLoaded: {enabled: false}}}]")
    result = berth("replay", str(dump), "--config", str(config))
    assert (result.exit_code, result.output.splitlines()) == (
        1,
        ["test-1 Run ns/a", "- on p2 (2/2 feasible)", "+ on p1 (2/2 feasible)", "1 decision: 0 identical, 1 different"],
    )


@pytest.mark.parametrize(
    ("damage", "want"),
    [
        pytest.param(lambda text: text[:-50], "not a complete dump", id="truncated"),
        pytest.param(lambda _: "[]", "not a dump", id="other-json"),
        pytest.param(
            lambda text: text.replace('Dump":2', 'Dump":99'),
            "has format 99, and this version reads formats 1 to 2; upgrade Berth",
            id="newer-format",
        ),
        pytest.param(lambda text: text.replace('Dump":2', 'Dump":true'), "has format true", id="format-not-a-number"),
        pytest.param(lambda text: text.replace('Dump":2', 'Dump":1'), 'unknown record "Header"', id="wrong-format"),
        pytest.param(lambda text: text.replace('"arrival"', '"born"'), 'unknown field "Item.born"', id="new-field"),
        pytest.param(lambda text: text.replace('"Pool"', '"A\\nB"'), 'unknown record "A\\nB"', id="new-record"),
        pytest.param(lambda text: text.replace('"ACTIVE"', '"NEW"'), 'unknown ItemStage "NEW"', id="new-member"),
        pytest.param(lambda text: text.replace('"groups":[', '"x":['), 'unknown section "x"', id="new-section"),
        pytest.param(lambda text: text.replace('"horizon":0,', ""), "Header.horizon is missing", id="missing-field"),
        pytest.param(
            lambda text: text.replace('"labels":{}', '"labels":7'),
            "labels has a value of the wrong type",
            id="wrong-type",
        ),
    ],
)
def test_a_bad_dump_is_one_line(dump: Path, damage: Callable[[str], str], want: str) -> None:
    dump.write_text(damage(dump.read_text()))
    result = berth("replay", str(dump))
    (line,) = result.stderr.splitlines()
    assert (result.exit_code, line.startswith(f"error: {dump}: "), want in line) == (1, True, True), line


@pytest.mark.parametrize(
    ("version", "want"),
    [pytest.param("0.0.9", "an older version", id="older"), pytest.param("99.0.0", "another version", id="newer")],
)
def test_replay_names_another_version(dump: Path, version: str, want: str) -> None:
    """A dump of this version gets no note."""
    assert berth("replay", str(dump)).stderr == ""
    dump.write_text(re.sub('"version":"[^"]*"', f'"version":"{version}"', dump.read_text(), count=1))
    assert f'{want} of Berth ("{version}", dump format 2)' in berth("replay", str(dump)).stderr


def test_a_failed_dump_keeps_the_old_file(dump: Path) -> None:
    """No partial file is left behind either."""
    before = dump.read_bytes()
    assert berth("dump", str(dump), "-s", "unix:///nowhere", "--timeout", "0.2s").exit_code == 1
    assert (list(dump.parent.iterdir()), dump.read_bytes()) == ([dump], before)
