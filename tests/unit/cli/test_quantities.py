"""A quantity that is unreadable or surely mistyped fails --strict, wherever it stands."""

import json

import pytest

from berth.application import of_manifests
from berth.application.values import put
from testkit.cli import Cluster
from testkit.pods import node_json, pod_json

PLACES = {
    "limits": lambda amounts: {"kind": "Pod", "spec": {"containers": [{"resources": {"limits": amounts}}]}},
    "quota": lambda amounts: {"kind": "ResourceQuota", "spec": {"hard": amounts}},
    "defaults": lambda amounts: {"kind": "LimitRange", "spec": {"limits": [{"default": amounts}]}},
    "claim": lambda amounts: {"kind": "PersistentVolumeClaim", "spec": {"resources": {"requests": amounts}}},
}
WRONG = [("memory", "512m"), ("memory", 512), ("memory", "1GB"), ("storage", "0.5"), ("cpu", "500Mi"), ("cpu", "1,5")]
WRONG += [("memory", "2k"), ("storage", "16k")]
RIGHT = [("memory", "512M"), ("memory", 0), ("memory", "1288490188800m"), ("cpu", 0.5), ("example.com/gpu-memory", 8)]
RIGHT += [("memory", "500k"), ("cpu", "2k")]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("amount", [*WRONG, *RIGHT], ids=str)
def test_manifests(place, amount):
    assert len(of_manifests([PLACES[place](dict([amount]))]).warnings) == int(amount in WRONG)


def unstored(thing):
    return put(thing, ("metadata", "resourceVersion"), "")


@pytest.mark.costly
@pytest.mark.parametrize(
    ("other", "cpu", "want"),
    [
        pytest.param(unstored(node_json("n2")), "1", (0, 0), id="sound"),
        pytest.param(node_json("n2"), "1,5", (3, 1), id="manifest"),
        pytest.param(unstored(node_json("n2", cpu="4G")), "1", (4, 1), id="written-node"),
        pytest.param(unstored(pod_json("other", cpu="1,5", on="n1")), "1", (4, 1), id="written-pod"),
        pytest.param(node_json("n2", cpu="four"), "1", (4, 1), id="edited-node"),
        pytest.param(pod_json("other", cpu="1,5", on="n1"), "1", (4, 1), id="edited-pod"),
        pytest.param(pod_json("other", cpu="1M"), "1", (0, 0), id="stored-typo-of-another-team"),
    ],
)
def test_one_warning_and_the_exit_code(tmp_path, other, cpu, want):
    cluster = Cluster(tmp_path, node_json("n1"), other)
    result = cluster.ask("simulate", "--strict", "-f", "-", text=json.dumps(pod_json(cpu=cpu)))
    assert (result.exit_code, result.stderr.count("warning:")) == want, result.output
