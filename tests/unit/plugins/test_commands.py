"""The guide and the reference as written, and custom plugins in the commands, in dumps and in replay."""

import json
import runpy
import shlex
import sys

import pytest
import yaml

from berth.plugins import Filter, Reads
from berth.testing import Cluster
from testkit import builders
from testkit.cli import berth
from testkit.files import markdown
from testkit.groups.group_objects import member_pod, pod_group
from testkit.plugins.installing import EXAMPLE, install_example
from testkit.plugins.samples import Shortest, Tier, minutes
from testkit.plugins.staging import add_metadata, config_of, installed
from testkit.pods import node_json, pod_json

GUIDE = (markdown.ROOT / "docs/tasks/write-a-plugin.md").read_text()
REFERENCE = (markdown.ROOT / "docs/reference/plugins.md").read_text()


@pytest.fixture
def example(tmp_path, monkeypatch):
    for path in install_example(tmp_path):
        monkeypatch.syspath_prepend(path)
    monkeypatch.chdir(EXAMPLE)
    yield
    sys.modules.pop("berth_maintenance", None)


@pytest.fixture
def ask(tmp_path):
    """Return a function that runs a command on a cluster of the given objects, with the given plugins."""

    def run(classes, objects, *arguments):
        (tmp_path / "cluster.json").write_text(json.dumps({"kind": "List", "apiVersion": "v1", "items": objects}))
        (tmp_path / "config.json").write_text(json.dumps(config_of(*classes)))
        files = "--cluster", str(tmp_path / "cluster.json"), "--config", str(tmp_path / "config.json")
        with installed(*classes):
            return berth(*arguments, "-n", "ns", *files)

    return run


def test_the_guide_shows_every_file_of_the_example():
    blocks = set(markdown.blocks(GUIDE, "python", "toml", "yaml", "dockerfile"))
    files = {path.name: path.read_text() for path in EXAMPLE.iterdir() if path.is_file()}
    assert [name for name, text in files.items() if text not in blocks] == []
    assert len(files["berth_maintenance.py"].splitlines()) <= 20


@pytest.mark.usefixtures("example")
def test_the_guide_works_as_printed():
    (block,) = markdown.blocks(GUIDE, "console")
    command, _, want = block.partition("\n")
    assert berth(*shlex.split(command)[2:]).stdout == want
    runpy.run_path("test_maintenance.py")["test_a_pod_waits_for_a_node_that_is_not_under_maintenance"]()
    values = yaml.safe_load(list(markdown.blocks(GUIDE, "yaml"))[-1])
    assert values["config"] == yaml.safe_load((EXAMPLE / "config.yaml").read_text())


def test_the_examples_of_the_reference_work():
    names = {"__name__": __name__}
    for block in markdown.blocks(REFERENCE, "python"):
        exec(block, names)  # noqa: S102
    classes = [names[name] for name in ("Headroom", "PackGpus", "ShortestFirst")]
    config = config_of(*classes, Headroom={"arguments": {"maxPercent": 50}}, PackGpus={"weight": 100})
    container = {"name": "c", "image": "i", "resources": {"requests": {"cpu": "1", "nvidia.com/gpu": "1"}}}
    with installed(*classes), Cluster(config=config, driver=True) as cluster:
        for name in ("n1", "n2"):
            cluster.add_node(name, capacity={"nvidia.com/gpu": 4})
        placed = [cluster.create(pod_json(f"p{n}", containers=[container]))["spec"]["nodeName"] for n in range(3)]
    assert placed == ["n1", "n1", "n2"]


def test_the_reference_lists_every_field_of_reads():
    rows = markdown.table(REFERENCE, "field of Reads", "allows", "value")
    assert [name for name, *_ in rows] == list(Reads.__dataclass_fields__)


def test_a_remedy_never_names_a_node_that_the_plugin_rejects(ask):
    nodes = [node_json("close", cpu="2"), node_json("far", cpu="2", labels={"t": "x"})]
    there = [pod_json("b", on="close", cpu="1500m"), pod_json("c", on="far", cpu="2")]
    shown = ask([Tier], [*nodes, *there, pod_json(labels={"t": "x"})], "why", "pod/a").stdout
    remedies = shown.partition("It would fit with")[2]
    assert "far" in remedies
    assert "close" not in remedies


class NoRack(Filter):
    reasons, reads = ("BannedRack",), Reads(candidate_labels=["rack"])

    def filter(self, item, candidate):
        return "BannedRack" if candidate.labels["rack"] in ("a", "b") else None


@pytest.mark.parametrize(
    ("rack", "cpu", "want"),
    [
        pytest.param("b", "1", 'NoRack rejects the 2 Nodes (BannedRack): on n1, label rack is "a".', id="the cause"),
        pytest.param("c", "4", "1 other Node is rejected by plugin NoRack (BannedRack).", id="beside the cause"),
    ],
)
def test_why_names_the_plugin_and_the_node(ask, rack, cpu, want):
    nodes = [node_json("n1", cpu="4", labels={"rack": "a"}), node_json("n2", cpu="4", labels={"rack": rack})]
    assert want in ask([NoRack], [*nodes, pod_json("b", on="n2"), pod_json(cpu=cpu)], "why", "pod/a").stdout


def test_an_error_on_a_node_that_is_too_small_does_not_fail_the_explanation(ask):
    class Share(Filter):
        reasons, reads = ("TooBig",), Reads(candidate_capacity=["cpu"])

        def filter(self, item, candidate):
            return "TooBig" if 1000 / candidate.capacity["cpu"] > 0.1 else None

    result = ask([Share], [node_json("empty", cpu="0"), node_json("small"), pod_json()], "explain", "pod/a")
    assert result.exit_code == 0
    assert "TooBig" in result.stdout


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    "command", ["why pod/a", "why -A", "explain pod/a", "score pod/a", "plan pod/a --dry-run", "simulate pod/a"]
)
def test_commands_show_the_reason_and_name_a_plugin_that_fails(ask, command):
    class Broken(Tier):
        reads = Reads()

    objects = [node_json(), add_metadata(pod_json(), annotations={"t": "x"})]
    assert "WrongTier" in ask([Tier], objects, *command.split()).stdout
    assert "plugin Broken: UndeclaredReadError" in ask([Broken], objects, *command.split()).output


def test_a_simulation_applies_the_plugin_to_new_items_and_copied_nodes(ask, tmp_path):
    (tmp_path / "pod.json").write_text(json.dumps(add_metadata(pod_json("new", cpu="2"), annotations={"t": "x"})))
    nodes = [add_metadata(node_json("n1"), annotations={"t": "x"}), node_json("n2")]
    command = "simulate", "-f", str(tmp_path / "pod.json"), "--count", "2", "--exit-code", "--add"
    assert ask([Tier], nodes, *command, "node/n1=1").exit_code == 0
    assert ask([Tier], nodes, *command, "node/n2=1").exit_code == 3


def test_config_needs_a_cluster():
    assert "--config goes with --cluster" in berth("why", "a", "--config", "c.yaml").stderr
    assert (
        "c.yaml: no such file"
        in berth("why", "a", "--cluster", str(EXAMPLE / "cluster.yaml"), "--config", "c.yaml").stderr
    )


@pytest.fixture
def dumps(tmp_path):
    """Return a whole and a redacted dump of a server that placed items by their annotations."""
    paths = str(tmp_path / "whole.json"), str(tmp_path / "redacted.json")
    with installed(Tier, Shortest), Cluster(config=config_of(Tier, Shortest), driver=True) as cluster:
        cluster.add_node("n1")
        cluster.add_node("n2", annotations={"t": "secret", "undeclared": "private"})
        cluster.add_runtime_pod("p1", runtime="py", namespace="ns")
        cluster.create(minutes(add_metadata(pod_json(), annotations={"t": "secret"}), "5"))
        cluster.create(minutes(builders.run("r", annotations={"t": "secret"}), "5"))
        assert berth("dump", paths[0], "--no-redact", "-s", cluster.target).exit_code == 0
        assert berth("dump", paths[1], "-s", cluster.target).exit_code == 0
    return paths


def comparisons(result):
    return {row["comparison"] for row in json.loads(result.stdout)["decisions"]}


@pytest.mark.costly
def test_a_dump_replays_with_its_plugins(dumps, tmp_path):
    whole, redacted = dumps
    (tmp_path / "plain.yaml").write_text("")
    plain = "--config", str(tmp_path / "plain.yaml")
    with installed(Tier, Shortest):
        assert comparisons(berth("replay", whole, "-o", "json")) == {"identical"}
        assert "WrongTier" in berth("why", "run/r", "-n", "ns", "--cluster", whole).stdout
        assert "plugin Tier reads labels or annotations that this dump hides" in berth("replay", redacted).stderr
    assert "unknown plugin 'Tier'" in berth("replay", whole).stderr
    assert comparisons(berth("replay", whole, "-o", "json", *plain)) == {"different"}
    assert "WrongTier" not in berth("why", "run/r", "-n", "ns", "--cluster", whole, *plain).output
    assert "private" not in (tmp_path / "whole.json").read_text()
    assert "secret" not in (tmp_path / "redacted.json").read_text()


def test_a_plugin_that_fails_in_a_replay_is_named(dumps):
    broken = type("Tier", (Tier,), {"reads": Reads()})
    with installed(broken, Shortest):
        shown = berth("replay", dumps[0]).output
    assert "plugin Tier: UndeclaredReadError" in shown
    assert "edited" not in shown


def test_another_configuration_tells_the_members_of_a_dumped_gang_apart(ask, tmp_path):
    class Home(Filter):
        reasons, reads = ("NotHome",), Reads(item_name=True, candidate_name=True)

        def filter(self, item, candidate):
            return None if candidate.name == f"n-{item.name}" else "NotHome"

    objects, dump = [node_json("n-a"), node_json("n-b"), member_pod("a"), member_pod("b"), pod_group()], tmp_path / "d"
    assert ask([], objects, "get", "pods").exit_code == 0
    assert berth("dump", str(dump), "--cluster", str(tmp_path / "cluster.json")).exit_code == 0
    (tmp_path / "home.json").write_text(json.dumps(config_of(Home)))
    files = "--cluster", str(dump), "--config", str(tmp_path / "home.json")
    with installed(Home):
        planned = berth("plan", "group/g", "--dry-run", "-n", "ns", *files).stdout
    assert "n-a" in planned
    assert "n-b" in planned


def test_the_logged_traceback_begins_in_the_plugin(ask, caplog):
    ask([type("Broken", (Tier,), {"reads": Reads()})], [node_json(), pod_json()], "why", "pod/a")
    assert "samples.py" in caplog.text.partition("Traceback (most recent call last):\n")[2].splitlines()[0]


@pytest.mark.parametrize("kind", ["Pod", "Run"])
def test_a_redacted_dump_hides_the_labels_of_runtime_pods_but_not_of_nodes(dumps, tmp_path, kind):
    attributes = {"kinds": [kind], "reads": Reads(candidate_labels=["t"]), "filter": lambda *_: None}
    labels = type("Labels", (Tier,), attributes)
    (tmp_path / "labels.json").write_text(json.dumps(config_of(labels)))
    with installed(labels):
        notes = berth("replay", dumps[1], "--config", str(tmp_path / "labels.json")).stderr
    assert ("plugin Labels reads labels or annotations that this dump hides" in notes) == (kind == "Run")
