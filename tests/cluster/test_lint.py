"""Checks that the linter and a real API server accept and reject the same objects."""

import json
import random
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from berth.lint.target import Target
from berth.workload import RELEASES, SERVER
from testkit.cluster.api import Api, admin
from testkit.cluster.binaries import marks_of, require
from testkit.cluster.gates import workload_flags
from testkit.cluster.processes import Cluster, running
from testkit.workload.linting import findings
from testkit.workload.objects import composite_template, leaf, pod_group, tree, workload
from testkit.workload.typos import POD_GROUP, WORKLOAD, typos

pytestmark = pytest.mark.cluster

V1BETA1 = "scheduling.k8s.io/v1beta1"
V1ALPHA3 = "scheduling.k8s.io/v1alpha3"


@pytest.fixture(scope="module", params=[pytest.param(name, marks=marks_of(name)) for name in RELEASES])
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Cluster, Target]]:
    """An API server of each release, and the linter for it."""
    name: str = request.param
    folder = tmp_path_factory.mktemp("lint")
    with running(require(name), folder, folder / "none", flags=workload_flags(release=name)) as cluster:
        yield cluster, Target(release=RELEASES[name], rules=SERVER)


async def answer(api: Api, body: dict[str, Any], namespace: str) -> int:
    """Create the object in a strict dry run, at the path for its apiVersion and kind, and return the status code."""
    api_version, plural = str(body.get("apiVersion", "")), str(body.get("kind", "")).lower() + "s"
    root = f"/apis/{api_version}" if "/" in api_version else f"/api/{api_version}"
    place = root if body.get("kind") == "PriorityClass" else f"{root}/namespaces/{namespace}"
    plural = "priorityclasses" if body.get("kind") == "PriorityClass" else plural
    data = msgspec.json.encode(body)
    path = f"{place}/{plural}?dryRun=All&fieldValidation=Strict"
    return (await api.connection.request("POST", path, body=data, content_type="application/json")).code


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(WORKLOAD, id="workload"),
        pytest.param(POD_GROUP, id="pod-group"),
        pytest.param({**tree(composite_template("root", leaf())), "apiVersion": V1ALPHA3}, id="tree"),
        pytest.param({**pod_group(), "apiVersion": V1BETA1, "kind": "CompositePodGroup"}, id="composite-in-v1beta1"),
        pytest.param({**workload(), "apiVersion": "scheduling.k8s.io/v1alpha2"}, id="gone"),
        pytest.param({**workload(), "apiVersion": "scheduling.k8s.io/v1"}, id="too-new"),
        pytest.param({"apiVersion": V1BETA1, "kind": "PriorityClass", "metadata": {"name": "a"}, "value": 1},
                     id="class-in-v1beta1"),
        pytest.param({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "a"},
                      "value": 1}, id="class"),
        pytest.param({**pod_group(minCount=1), "apiVersion": V1BETA1}, id="unknown-field"),
        pytest.param({**pod_group(schedulingPolicy={"gang": {"mincount": 1}}), "apiVersion": V1BETA1}, id="case"),
        pytest.param({**pod_group(schedulingPolicy={"gang": {"minCount": 0}}), "apiVersion": V1BETA1}, id="no-count"),
        pytest.param({**pod_group(schedulingPolicy={"basic": None}), "apiVersion": V1BETA1}, id="null-member"),
        pytest.param({**pod_group(schedulingPolicy="basic"), "apiVersion": V1BETA1}, id="word-for-a-union"),
        pytest.param({**pod_group(schedulingPolicy={"gang": {"minCount": "4"}}), "apiVersion": V1BETA1}, id="text"),
        pytest.param({**pod_group(preemptionPolicy="Never"), "apiVersion": V1BETA1}, id="admission"),
        pytest.param({**pod_group({"labels": {"a": None}}), "apiVersion": V1BETA1}, id="null-label"),
        pytest.param({**pod_group({"labels": {"a": 1}}), "apiVersion": V1BETA1}, id="number-as-label"),
        pytest.param({**pod_group({"name": "a\nb"}), "apiVersion": V1BETA1}, id="newline-in-a-name"),
        pytest.param({**pod_group({"uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z", "managedFields": []},
                                  status={"conditions": []}), "apiVersion": V1BETA1}, id="out-of-a-cluster"),
    ],
)  # fmt: skip
async def test_mistakes(body: dict[str, Any], server: tuple[Cluster, Target]) -> None:
    cluster, target = server
    async with admin(cluster) as api:
        code = await answer(api, body, await api.new_namespace())
    found, summary = findings(json.dumps(body), target)
    assert (summary.ok == 1) == (code < 400), (code, found)


async def test_typos_are_refused_by_the_server_too(server: tuple[Cluster, Target]) -> None:
    """Sends a sample of the linter's typo cases, except those whose spaces or slashes would change the URL path."""
    words = [
        {**body, field: word}
        for body in (WORKLOAD, POD_GROUP)
        for field in ("kind", "apiVersion")
        for word in typos(body[field])
        if word.replace(".", "").isalnum() or (field == "apiVersion" and word.count("/") == 1 and " " not in word)
    ]
    cluster, target = server
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        for body in random.sample(words, 200):
            _, summary = findings(json.dumps(body), target)
            assert (summary.refused, await answer(api, body, namespace) >= 400) == (1, True), body
