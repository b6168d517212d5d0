"""Linter throughput on the manifests of a large repository. It covers reading and linting, but not startup."""

import json
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from benchmarks.support.measure import Figure
from berth.lint.findings import Summary
from berth.lint.run import lint
from berth.lint.target import Target
from berth.manifests.documents import read

COUNT = 10_000
ROUNDS = 3
YAML = """\
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata:
  name: group-{0}
  namespace: ml
  labels: {{app: training}}
spec:
  schedulingPolicy:
    gang:
      minCount: 4
  disruptionMode:
    all: {{}}
"""


def linting() -> Iterator[Figure]:
    """Yield objects per second for one YAML file, one JSON file, a file per object, and a PriorityClass per group."""
    with tempfile.TemporaryDirectory() as folder:
        place = Path(folder)
        (place / "all.yaml").write_text("---\n".join(YAML.format(number) for number in range(COUNT)))
        (place / "all.json").write_text(json.dumps(_list([_group(number) for number in range(COUNT)])))
        classes = [_class(number) for number in range(1_000)]
        groups = [_group(number, priorityClassName=f"class-{number}") for number in range(1_000)]
        (place / "classes.json").write_text(json.dumps(_list([*classes, *groups])))
        files = place / "files"
        files.mkdir()
        for number in range(COUNT):
            (files / f"{number}.yaml").write_text(YAML.format(number))
        yield _figure("lint, 10,000 groups in one YAML file", place / "all.yaml", COUNT)
        yield _figure("lint, 10,000 groups in one JSON file", place / "all.json", COUNT)
        yield _figure("lint, 10,000 files", files, COUNT)
        yield _figure("lint, 1,000 classes and 1,000 groups", place / "classes.json", 2_000)


def _figure(name: str, source: Path, count: int) -> Figure:
    best = min(_seconds(source, count) for _ in range(ROUNDS))
    return Figure(name, count / best, f"{best:.2f} s")


def _seconds(source: Path, count: int) -> float:
    start = time.thread_time()
    summary = Summary()
    found = list(lint(read(str(source), None), Target(), summary))
    taken = time.thread_time() - start
    assert (summary.ok, found) == (count, []), "a benchmark of what is refused measures something else"
    return taken


def _group(number: int, **spec: Any) -> dict[str, Any]:
    return {
        "apiVersion": "scheduling.k8s.io/v1beta1",
        "kind": "PodGroup",
        "metadata": {"name": f"group-{number}", "namespace": "ml", "labels": {"app": "training"}},
        "spec": {"schedulingPolicy": {"gang": {"minCount": 4}}, "disruptionMode": {"all": {}}, **spec},
    }


def _class(number: int) -> dict[str, Any]:
    metadata = {"name": f"class-{number}"}
    return {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metadata, "value": number}


def _list(items: list[dict[str, Any]]) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "List", "items": items}
