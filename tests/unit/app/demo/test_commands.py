"""The demo suggests commands that the user's shell finds."""

import pytest

from berth_server.app.demo.commands import shell_command_for


@pytest.mark.parametrize(
    ("on_path", "want"), [("link-of-pipx", "berth"), ("another-copy", "venv/berth"), ("nothing", "venv/berth")]
)
def test_the_bare_name_is_suggested_only_if_it_runs_this_copy(tmp_path, monkeypatch, on_path, want):
    own = tmp_path / "venv" / "berth"
    own.parent.mkdir()
    own.touch(0o755)
    if on_path == "link-of-pipx":
        (tmp_path / "berth").symlink_to(own)
    elif on_path == "another-copy":
        (tmp_path / "berth").touch(0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sys.executable", str(own.with_name("python")))
    assert shell_command_for("berth") == want
