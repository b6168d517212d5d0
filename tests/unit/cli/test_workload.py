"""`berth workload lint`: arguments, messages, exit codes and output formats."""

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from berth.cli import main
from testkit.workload.linting import manifest
from testkit.workload.objects import composite_template, leaf, pod_group, tree, workload


def _lint(*arguments: str, text: str | None = None, **environment: Any) -> Result:
    return CliRunner(env=environment).invoke(main, ["workload", "lint", *arguments], input=text)


def test_good_manifests() -> None:
    """The linter exits with 0 and prints only the summary, on stderr."""
    result = _lint("-", text=manifest(workload(), pod_group()))
    assert (result.exit_code, result.stdout, result.stderr) == (0, "", "2 objects: 2 ok, 0 refused\n")


def test_one_line_an_error_with_place_object_and_field(tmp_path: Path) -> None:
    """All errors of all objects, each on its line, and exit code 1."""
    file = tmp_path / "groups.yaml"
    file.write_text(manifest(pod_group(schedulingPolicy={}, disruptionMode={}), workload(leaf("Bad"))))
    result = _lint(str(file))
    assert result.exit_code == 1
    assert [line.split(": ")[:3] for line in result.stdout.splitlines()] == [
        [f"{file}:1", "PodGroup/workers-0", "spec.schedulingPolicy"],
        [f"{file}:1", "PodGroup/workers-0", "spec.disruptionMode"],
        [f"{file}:3", "Workload/training", "spec.podGroupTemplates[0].name"],
    ]


def test_files_and_folders(tmp_path: Path) -> None:
    """Paths are positional or follow -f. A directory is read recursively, with or without -r and -R."""
    (tmp_path / "b").mkdir()
    (tmp_path / "b" / "b.JSON").write_text(manifest(workload(leaf("B"))))
    (tmp_path / "a.yml").write_text(manifest(workload(leaf("A"))))
    (tmp_path / "notes.txt").write_text("{")

    def names(*arguments: str) -> list[str]:
        return [Path(line.split(":")[0]).name for line in _lint(*arguments).stdout.splitlines()]

    assert names(str(tmp_path)) == names("-r", str(tmp_path)) == names("-R", "-f", str(tmp_path)) == ["a.yml", "b.JSON"]
    assert names(str(tmp_path / "a.yml"), "-f", str(tmp_path / "b")) == ["a.yml", "b.JSON"]
    assert names(str(tmp_path / "a.yml"), str(tmp_path / "a.yml")) == ["a.yml"]


@pytest.mark.parametrize(
    ("arguments", "text", "want"),
    [
        pytest.param(["-"], "a: [\n", "stdin:2: broken YAML", id="broken"),
        pytest.param(["-"], "a: [\n---\n" + manifest(workload(leaf("A"))), "stdin:3: Workload/training", id="and-more"),
        pytest.param(["-"], "", "input: contains no objects", id="empty"),
        pytest.param(["-"], "# nothing\n", "input: contains no objects", id="comments"),
        pytest.param(["none.yaml"], None, "none.yaml: No such file or directory", id="missing"),
    ],
)
def test_what_cannot_be_read(arguments: list[str], text: str | None, want: str) -> None:
    """The exit code is 2, and the readable documents are still validated."""
    result = _lint(*arguments, text=text)
    assert (result.exit_code, want in result.stdout) == (2, True)


@pytest.mark.parametrize(
    "arguments",
    [
        pytest.param([], id="nothing"),
        pytest.param(["--gates", "Nonsense", "-"], id="no-such-gate"),
        pytest.param(["--gates", "CompositePodGroup", "-"], id="gate-without-its-prerequisite"),
        pytest.param(["--kubernetes-version", "1.2", "-"], id="no-such-version"),
        pytest.param(["--gates", "GenericWorkload,PodGroupPreemptionPolicy", "-"], id="gate-of-an-older-version"),
        pytest.param(["--skip", "all_needs_gang", "-"], id="rule-of-the-server-itself"),
        pytest.param(["-o", "xml", "-"], id="no-such-output"),
    ],
)
def test_wrong_command_lines(arguments: list[str]) -> None:
    """A usage error is one line, with exit code 2."""
    result = _lint(*arguments, text="")
    assert (result.exit_code, result.stderr[:7], result.stderr.count("\n")) == (2, "error: ", 1)


def test_rule_sets_and_single_rules() -> None:
    """An older release also gets the next release's rules, unless `--rules server` or `--skip` disables them."""
    both = manifest(tree(composite_template("a", leaf(), disruptionMode={"all": {}})))
    older = ("-", "--kubernetes-version", "1.37")
    found = _lint(*older, text=both).stdout
    assert (len(found.splitlines()), found.count("; Kubernetes 1.38 refuses it")) == (2, 2)
    assert len(_lint(*older, "--skip", "all_needs_gang", text=both).stdout.splitlines()) == 1
    server = _lint(*older, "--rules", "server", text=both)
    assert server.exit_code == 0
    assert "Kubernetes 1.38 will refuse every update of this Workload, even of its labels: spec." in server.stderr
    newest = _lint("-", "--rules", "server", text=both).stdout
    assert (len(newest.splitlines()), "Kubernetes 1.38" in newest) == (2, False)


def test_a_missing_class_gets_one_warning_at_the_first_field_that_names_it() -> None:
    templates = [{"name": name, "schedulingPolicy": {"basic": {}}, "priorityClassName": "high"} for name in "ab"]
    workload = pod_group() | {"kind": "Workload", "spec": {"podGroupTemplates": templates}}
    groups = [pod_group(priorityClassName=name) for name in ("high", "low", "low")]
    result = _lint("-", text=manifest(workload, *groups))
    high, low = (line for line in result.stderr.splitlines() if "is not in the input" in line)
    assert "spec.podGroupTemplates[0].priorityClassName: " in high
    assert "spec.priorityClassName: " in low
    assert result.exit_code == 0, result.output


def test_classes_of_the_input_are_used_and_others_assumed() -> None:
    """A PriorityClass in the input is used for admission. An unknown class only causes a warning."""
    never = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "never"}}
    group = pod_group(priorityClassName="never")
    assumed = _lint("-", text=manifest(group))
    assert (assumed.exit_code, "PriorityClass never is not in the input" in assumed.stderr) == (0, True)
    text = manifest({**never, "preemptionPolicy": "Never"}, group)
    assert _lint("-", text=text).exit_code == 0
    known = _lint("-", "--kubernetes-version", "1.37", text=text)
    assert (known.exit_code, "preemptionPolicy must match Never" in known.stdout) == (1, True)


def test_gates() -> None:
    """With no feature gates, the server does not serve the kind."""
    assert _lint("-", "--gates", "none", text=manifest(pod_group())).exit_code == 1
    assert _lint("-", "--gates", "GenericWorkload", text=manifest(pod_group())).exit_code == 0


def test_json() -> None:
    """The output is one JSON object with the findings and the summary."""
    result = _lint("-", "-o", "json", text=manifest(pod_group(schedulingPolicy={"gang": {"minCount": 0}})))
    assert result.exit_code == 1
    assert json.loads(result.stdout) == {
        "findings": [
            {
                "file": "stdin",
                "line": 1,
                "object": "PodGroup/workers-0",
                "field": "spec.schedulingPolicy.gang.minCount",
                "severity": "error",
                "message": "Required value; must be at least 1",
            }
        ],
        "summary": {"objects": 1, "ok": 0, "refused": 1, "unreadable": 0, "skipped": {}},
    }


def test_github(tmp_path: Path) -> None:
    """The output is GitHub workflow commands, with special characters escaped."""
    file = tmp_path / "a,b.yaml"
    file.write_text(manifest(pod_group({"name": "100%"}, priorityClassName="x")))
    result = _lint(str(file), "-o", "github")
    place = f"file={tmp_path}/a%2Cb.yaml,line=1,title=berth workload lint"
    assert result.stdout.splitlines()[0].startswith(f"::warning {place}::PodGroup/100%25: spec.priorityClassName: ")
    assert result.stdout.splitlines()[1].startswith(f"::error {place}::PodGroup/100%25: metadata.name: ")


@pytest.mark.parametrize(("folder", "want_code"), [("more", 1), ("more/deeper", 1), (".git", 0)])
def test_subdirectories_are_read_unless_hidden(tmp_path: Path, folder: str, want_code: int) -> None:
    (tmp_path / "map.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
    (tmp_path / folder).mkdir(parents=True)
    (tmp_path / folder / "group.yaml").write_text(manifest(pod_group() | {"spec": {}}))
    assert _lint(str(tmp_path)).exit_code == want_code


def test_help_has_examples() -> None:
    """The help also explains the exit codes."""
    shown = _lint("--help").stdout
    assert all(each in shown for each in ("Examples:", "berth workload lint groups.yaml", "Exit codes:"))
