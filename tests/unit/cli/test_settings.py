"""CLI settings and their errors. The precedence is options, environment, configuration file, then defaults."""

from pathlib import Path

import pytest

from berth.cli.connection.settings import Settings, settings_from
from berth.cli.failures import CliError

FILE = """\
current-context: lab
contexts:
  lab: {server: lab:1, namespace: data}
  prod: {server: prod:1, ca-file: ca.crt, cert-file: /etc/me.crt, key-file: me.key}
"""


@pytest.mark.parametrize(
    ("environment", "given", "context", "want"),
    [
        pytest.param({}, {}, None, Settings("lab:1", "data"), id="current-context"),
        pytest.param(
            {},
            {},
            "prod",
            Settings("prod:1", ca_file="{folder}/ca.crt", cert_file="/etc/me.crt", key_file="{folder}/me.key"),
            id="another-context-with-paths-beside-the-file",
        ),
        pytest.param({"BERTH_CONTEXT": "prod"}, {}, "lab", Settings("lab:1", "data"), id="option-over-variable"),
        pytest.param({"BERTH_SERVER": "env:1"}, {}, None, Settings("env:1", "data"), id="variable-over-file"),
        pytest.param(
            {"BERTH_SERVER": "env:1", "BERTH_NAMESPACE": "e"},
            {"server": "flag:1", "namespace": None},
            None,
            Settings("flag:1", "e"),
            id="option-over-all",
        ),
    ],
)
def test_what_wins(
    tmp_path: Path, environment: dict[str, str], given: dict[str, str | None], context: str | None, want: Settings
) -> None:
    """Precedence applies to each setting separately."""
    (tmp_path / "c.yaml").write_text(FILE)
    found = settings_from({"BERTH_CONFIG": str(tmp_path / "c.yaml"), **environment}, given, context)
    paths = {name: getattr(want, name).format(folder=tmp_path) for name in ("ca_file", "cert_file", "key_file")}
    assert found == Settings(want.server, want.namespace, **paths)


def test_without_a_file(tmp_path: Path) -> None:
    """The defaults apply if there is no file under HOME or XDG_CONFIG_HOME."""
    assert settings_from({"HOME": str(tmp_path)}, {}, None) == Settings("127.0.0.1:50051", "default")
    assert settings_from({"XDG_CONFIG_HOME": str(tmp_path)}, {}, None) == Settings()


def test_the_file_of_the_home_directory(tmp_path: Path) -> None:
    """The file is found under XDG_CONFIG_HOME or ~/.config."""
    folder = tmp_path / ".config" / "berth"
    folder.mkdir(parents=True)
    (folder / "config.yaml").write_text(FILE)
    assert settings_from({"HOME": str(tmp_path)}, {}, None).server == "lab:1"
    assert settings_from({"XDG_CONFIG_HOME": str(tmp_path / ".config")}, {}, None).server == "lab:1"


@pytest.mark.parametrize(
    ("content", "context", "want"),
    [
        pytest.param("a: [", None, "line 2: broken YAML: ", id="broken"),
        pytest.param("[]", None, "the file: must be an object with names as keys", id="a-list"),
        pytest.param("server: x", None, "server: is not known; known are contexts, current-context", id="unknown-key"),
        pytest.param("contexts: []", None, "", id="no-contexts"),
        pytest.param("contexts: [a]", None, "contexts must be a mapping of names to settings", id="contexts-a-list"),
        pytest.param(FILE, "nope", "there is no context nope; known contexts: lab, prod", id="unknown-context"),
        pytest.param("{}", "nope", "there is no context nope; known contexts: none", id="no-context"),
        pytest.param("contexts: {a: {sever: x}}", "a", "a.sever: is not known; did you mean server?", id="typo"),
        pytest.param("contexts: {a: {server: 1}}", "a", "contexts.a.server: must be a string", id="type"),
        pytest.param("contexts: {a: {server: ''}}", "a", "contexts.a.server: must be a non-empty string", id="empty"),
        pytest.param("contexts: {a: x}", "a", "contexts.a: must be an object with names as keys", id="no-mapping"),
        pytest.param(
            "contexts: {a: {ca-file: x, cert-file: y}}",
            "a",
            "key-file: a certificate and its key go together",
            id="key",
        ),
        pytest.param(
            "contexts: {a: {cert-file: x, key-file: y}}",
            "a",
            "ca-file: client certificates and tokens need TLS",
            id="no-ca",
        ),
    ],
)
def test_what_is_wrong_with_the_file(tmp_path: Path, content: str, context: str | None, want: str) -> None:
    """The error is one line that names the setting and its valid values."""
    path = tmp_path / "c.yaml"
    path.write_text(content)
    environment = {"BERTH_CONFIG": str(path)}
    if not want:
        assert settings_from(environment, {}, context) == Settings()
        return
    with pytest.raises(CliError) as caught:
        settings_from(environment, {}, context)
    assert want in caught.value.message
    assert "\n" not in caught.value.message


def test_files_that_are_not_there(tmp_path: Path) -> None:
    """The file must exist if BERTH_CONFIG names it, or if a context is requested."""
    missing = tmp_path / "none.yaml"
    with pytest.raises(CliError, match=f"^{missing}: No such file or directory$"):
        settings_from({"BERTH_CONFIG": str(missing)}, {}, None)
    with pytest.raises(CliError, match=r"^context lab: the configuration file .*/berth/config\.yaml does not exist$"):
        settings_from({"HOME": str(tmp_path)}, {}, "lab")
