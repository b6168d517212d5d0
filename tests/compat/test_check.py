"""`make compat` on an edited copy of the source, which has no git history."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from testkit.paths import ROOT
from testkit.sampling import sampled
from tools.compat.snapshot import REQUIRED, breaking_changes

FOLDERS = ("client", "server", "charts", "proto", "tools", "testkit", "examples")


class Copy:
    """A copy of the source."""

    def __init__(self, root):
        self.root = root
        for folder in FOLDERS:
            shutil.copytree(ROOT / folder, root / folder)
        for file in ("pyproject.toml", "buf.yaml"):
            shutil.copy(ROOT / file, root)

    def edit(self, files, pattern, replacement):
        """Replace a pattern in every file that matches a glob."""
        matching = [path for path in self.root.glob(files) if re.search(pattern, path.read_text())]
        assert matching, f"{pattern} is not in {files}"
        for path in matching:
            path.write_text(re.sub(pattern, replacement, path.read_text()))

    def check(self, *arguments):
        environment = os.environ | {"PYTHONPATH": f"{self.root}/client{os.pathsep}{self.root}/server"}
        command = [sys.executable, "-m", "tools.compat", *arguments]
        return subprocess.run(command, cwd=self.root, env=environment, capture_output=True, text=True, check=False)  # noqa: S603

    def snapshots(self):
        return {path.name: path.read_bytes() for path in (self.root / "tools/compat/snapshots").iterdir()}


@pytest.fixture
def copy(tmp_path):
    return Copy(tmp_path)


@pytest.mark.costly
@pytest.mark.e2e
@pytest.mark.parametrize(
    ("files", "pattern", "replacement", "want"),
    sampled(
        [
            pytest.param(
                "client/berth/client/*.py",
                r" +dry_run: bool = False,\n",
                "",
                "sdk: berth.Client.plan dry_run was removed",
                id="sdk-argument",
            ),
            pytest.param(
                "client/berth/**/*.py",
                r"(DEFAULT_DEADLINE.* = )10",
                r"\g<1>11",
                "sdk: berth.SyncClient deadline changed from 10.0 to 11.0",
                id="sdk-default-in-a-constant",
            ),
            pytest.param(
                "client/berth/cli/**/*.py",
                r'@click.option\("--no-redact".*\n',
                "",
                "cli: berth dump --no-redact was removed",
                id="flag",
            ),
            pytest.param(
                "server/**/*.py",
                r"\blease_name\b",
                "lease_id",
                "cli: berth-server serve --lease-name was removed",
                id="server-flag",
            ),
            pytest.param(
                "charts/berth/values.yaml",
                r"\npriorityClassName:.*",
                "",
                "chart: values priorityClassName was removed",
                id="chart-value",
            ),
            pytest.param(
                "server/**/*.py",
                r"\bruntime_pods\b",
                "runtimes",
                "config: file kinds pod runtimePods was removed",
                id="config-key",
            ),
            pytest.param(
                "server/**/*.py",
                '"berth_pending"',
                '"berth_queued"',
                "server: metric berth_pending was removed",
                id="metric",
            ),
            pytest.param("proto/**/*.proto", r"\n  bool dry_run = .*", "", "proto: ", id="proto-field"),
        ]
    ),
)
def test_a_breaking_change_fails_and_cannot_be_recorded(copy, files, pattern, replacement, want):
    """The check fails with and without --rebase."""
    before, surface = copy.snapshots(), want.partition(":")[0]
    copy.edit(files, pattern, replacement)
    for result in (copy.check(surface), copy.check(surface, "--rebase")):
        assert (result.returncode, want in result.stderr) == (1, True), result.stderr
    assert copy.snapshots() == before


@pytest.mark.costly
@pytest.mark.e2e
@pytest.mark.parametrize(
    ("surface", "files", "pattern", "addition"),
    sampled(
        [
            pytest.param("chart", "charts/berth/values.yaml", r"\Z", "example: 1\n", id="chart-value"),
            pytest.param("proto", "proto/berth/v1/history.proto", r"\Z", "message Example {}\n", id="message"),
        ]
    ),
)
def test_an_addition_is_protected_once_it_is_released(copy, surface, files, pattern, addition):
    copy.edit(files, pattern, addition)
    assert [copy.check(surface).returncode, copy.check(surface, "--rebase").returncode] == [0, 0]
    copy.edit(files, re.escape(addition), "")
    assert "break users" in copy.check(surface).stderr


@pytest.mark.costly
@pytest.mark.e2e
@pytest.mark.parametrize(
    ("reason", "want_code"), [pytest.param("Why.", 0, id="with-a-reason"), pytest.param("", 1, id="without")]
)
def test_an_accepted_change_can_be_recorded(copy, reason, want_code):
    """The update succeeds only if the entry in accepted.toml gives a reason."""
    copy.edit("charts/berth/values.yaml", "replicaCount: 2", "replicaCount: 3")
    entry = f'[[accepted]]\nchange = "chart: values replicaCount changed from 2 to 3"\nreason = "{reason}"\n'
    copy.edit("tools/compat/accepted.toml", r"\Z", entry)
    assert copy.check("chart", "--rebase").returncode == want_code


@pytest.mark.parametrize(
    ("new", "want"),
    [
        pytest.param({"f": "function", "f a": "1"}, [], id="required-becomes-optional"),
        pytest.param({"f": "function", "f a": REQUIRED, "g": "function", "g a": REQUIRED}, [], id="new-function"),
        pytest.param(
            {"f": "function", "f a": REQUIRED, "f b": REQUIRED}, ["f b is new and has no default"], id="new-argument"
        ),
        pytest.param({}, ["f was removed"], id="only-the-parent-is-reported"),
    ],
)
def test_which_changes_break(new, want):
    """The baseline is a function with one required argument."""
    assert list(breaking_changes({"f": "function", "f a": REQUIRED}, new)) == want
