"""A field that kubectl would refuse is named with the likely one, and is a "no" if it is surely a typo."""

import json

import pytest

from berth import application
from berth.application.values import put
from testkit.cli import Cluster
from testkit.forecasting.releases import RAY, release
from testkit.pods import node_json, pod_json

CLAIM = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
RUN = {"apiVersion": "kruntimes.io/v1alpha1", "kind": "Run", "metadata": {"name": "a"}, "spec": {"runtime": "python"}}
TYPOS = [
    (release(), "spec.replica", 'did you mean "replicas"?'),
    (release(), "spec.nodeSelector", "it belongs in spec.template.spec"),
    (release(), "replicas", "it belongs in spec"),
    (release(), "spec.template.spec.replicas", "it belongs in spec"),
    (release(), "spec.strategy.maxSurge", "it belongs in spec.strategy.rollingUpdate"),
    (release(), "spec.template.metadata.label", 'did you mean "labels"?'),
    (release(), "metadata.nameSpace", 'did you mean "namespace"?'),
    (release("StatefulSet"), "spec.strategy", 'did you mean "updateStrategy"?'),
    (CLAIM, "spec.storageClass", 'did you mean "storageClassName"?'),
    (
        {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler"},
        "spec.minReplica",
        'did you mean "minReplicas"?',
    ),
    (RUN, "spec.mode.sesion", 'did you mean "session"?'),  # codespell:ignore sesion
    (RUN, "spec.mode.batch", "a mode is task, function or session"),
    (RAY, "spec.workerGroupSpec", 'did you mean "workerGroupSpecs"?'),
    (RAY, "spec.headGroupSpec.nodeSelector", "it belongs in template.spec"),
]


@pytest.mark.parametrize(("manifest", "path", "want"), TYPOS, ids=[path for _, path, _ in TYPOS])
def test_the_warning(manifest, path, want):
    """The warning calls a field ignored only if the object is not refused for it."""
    read = application.of_manifests([put(manifest, tuple(path.split(".")), 12)])
    (warning,) = read.warnings
    fate = "" if read.misspelled else " is ignored"
    assert warning.endswith(f'{path}: unknown field "{path.rpartition(".")[2]}"{fate}; {want}')


@pytest.mark.parametrize(
    ("manifest", "want_code", "want_once"),
    [
        pytest.param(release(cpu="1", replica=12), 3, "unknown field", id="typo"),
        pytest.param(release(cpu="1", replicasPolicy=1), 4, "unknown field", id="newer-field"),
        pytest.param(release(cpu="1GB"), 3, "1GB", id="quantity"),
        pytest.param(release(cpu="1") | {"status": {"newer": 1}}, 0, "2 of 2 fit", id="newer-fields-of-a-cluster"),
    ],
)
def test_strict(tmp_path, manifest, want_code, want_once):
    cluster = Cluster(tmp_path, node_json(cpu="4"), pod_json(on="n1", newerField=True))
    result = cluster.ask("simulate", "--strict", "-f", "-", text=json.dumps(manifest))
    assert (result.exit_code, (result.stdout + result.stderr).count(want_once)) == (want_code, 1), result.output
