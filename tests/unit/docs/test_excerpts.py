"""The manual's examples that are no whole command or program: parts of manifests, and quoted answers."""

import re

import pytest
import yaml

from berth.testing import Cluster
from testkit import cli
from testkit.explaining.reports import NO_SECRET, event_json
from testkit.explaining.waiting_pods import CREATING
from testkit.files import markdown
from testkit.paths import ROOT
from testkit.pods import node_json

NOT_RUN = {
    "kind create": "needs kind; tests/node/released.py runs the page's other commands on the test node",
    "kind load": "needs kind; the test node imports the image's archive",
    "kind delete": "needs kind",
    "docker build": "needs a Docker engine; tests/image builds both Dockerfiles with buildah",
    "docker push": "needs a registry",
    "buildah push": "needs a registry",
}
"""The commands that no test can run, and why."""


def test_each_command_that_needs_kind_or_a_cloud_is_listed():
    pages = [page for page in markdown.documents() if page.parent.name in {"tutorials", "tasks", "concepts"}]
    text = "".join(page.read_text(encoding="utf-8") for page in pages)
    fenced = "".join(text.split("```")[1::2])
    commands = re.findall(r"^ *(?:\$ )?((?:kind|docker|buildah|aws|eksctl|gcloud|az) \w+)", fenced, re.MULTILINE)
    assert set(commands) == set(NOT_RUN)


def is_part(part, whole):
    if isinstance(part, dict):
        return all(key in whole and is_part(value, whole[key]) for key, value in part.items())
    return part == whole


def test_the_shortened_groups_are_those_of_the_example():
    objects = list(yaml.safe_load_all((ROOT / "examples" / "groups.yaml").read_text()))
    for part in yaml.safe_load_all(markdown.examples("concepts/groups", "yaml")[0]):
        assert any(is_part(part, each) for each in objects), part


@pytest.mark.parametrize(
    ("page", "index", "keys", "want_size"),
    [
        pytest.param("../README", 0, [], 9, id="readme"),
        pytest.param("tutorials/first-gang", 0, [], 9, id="tutorial"),
        pytest.param("concepts/groups", 1, ["metadata"], 8, id="concept"),
        # No test runs Spark, which copies these labels and annotations to each executor.
        pytest.param("tasks/operator-gangs", -2, ["spec", "executor"], 4, id="spark"),
    ],
)
def test_pods_with_the_printed_labels_start_only_together(page, index, keys, want_size):
    shown = yaml.safe_load(markdown.examples(page, "yaml")[index])
    for key in keys:
        shown = shown[key]
    metadata = {"labels": shown["labels"], "annotations": shown["annotations"]}
    spec = {"schedulerName": "berth", "containers": [{"name": "main", "image": "main"}]}
    with Cluster(driver=True) as cluster:
        cluster.add_node("n1", labels={"example.com/rack": "a"})
        pods = [
            cluster.create({"kind": "Pod", "metadata": metadata | {"name": f"p{number}"}, "spec": spec})
            for number in range(want_size)
        ]
        assert [pod["spec"].get("nodeName") for pod in pods[:-1]] == [None] * (want_size - 1)
        assert [cluster.get(pod)["spec"].get("nodeName") for pod in pods] == ["n1"] * want_size


@pytest.mark.parametrize(
    "name", ["train-job", "job-set", "leader-worker-set", "ray-gang", "ray-cluster", "volcano-job"]
)
def test_the_gang_of_each_operator_fits_on_the_example_cluster(name):
    examples = ROOT / "examples"
    answer = cli.berth("simulate", "-f", f"{examples}/gangs/{name}.yaml", "--cluster", f"{examples}/groups.yaml")
    assert "fits, 4 of 4 members" in answer.stdout


def test_why_quotes_the_kubelet_as_printed(tmp_path):
    cluster = cli.Cluster(tmp_path, node_json("n1"), CREATING, event_json(CREATING, NO_SECRET, 72, count=5))
    shown = markdown.examples("tasks/pending-pod", "text")[-1]
    assert cluster.ask("why", "pod/p").stdout.startswith(shown.replace("pod/web", "pod/p"))
