"""Berth and its oracle count a Pod as Kubernetes' own PodRequests does.

testkit/generators/pod_requests wrote the table: random specs and statuses, and what kube-scheduler counts for each.
"""

import gzip
import json
from math import ceil
from pathlib import Path

import pytest

from berth_server.kinds.pod.model.pod_item import item_of
from berth_server.kinds.pod.model.requests import ASSUMED_CPU, ASSUMED_MEMORY
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.simulation.admission.quotas import charges
from testkit.objects.decoded import decoded_pod
from testkit.oracle.pods import requests as oracle

TABLE = Path(__file__).parents[3] / "golden" / "pod_requests" / "pods.jsonl.gz"


@pytest.fixture(scope="module")
def rows():
    return [json.loads(line) for line in gzip.decompress(TABLE.read_bytes()).splitlines()]


def positive(amounts):
    return {name: amount for name, amount in amounts.items() if amount}


def count_in_berth(pod):
    item = item_of(decoded_pod(pod | {"metadata": {"name": "a", "namespace": "ns"}}))
    requests, tally = dict(item.requests), dict(item.tally)
    assert requests.pop("pods") == 1
    assert needs_of(item).asked.assumed == (tally.get(ASSUMED_CPU, 0), tally.get(ASSUMED_MEMORY, 0))
    return requests, list(needs_of(item).asked.assumed)


def count_in_the_oracle(pod):
    requests = {name: oracle.asked(pod, name) for name in oracle.requests(pod)}
    return positive(requests), [oracle.assumed(pod, "cpu"), oracle.assumed(pod, "memory")]


@pytest.mark.costly
@pytest.mark.parametrize("count", [count_in_berth, count_in_the_oracle])
def test_filters_and_scores_count_what_kube_scheduler_counts(rows, count):
    assert len(rows) >= 800
    for row in rows:
        assert count(row["pod"]) == (positive(row["requests"]), row["nonZero"]), json.dumps(row["pod"])


def test_a_quota_charges_a_new_pod_with_its_requests(rows):
    """The quota sums a manifest with code of its own, and does not round."""
    pending = [row for row in rows if "nodeName" not in row["pod"]["spec"]]
    assert len(pending) > 50
    for row in pending:
        quota = {"spec": {"hard": {f"requests.{name}": "1" for name in row["requests"]}}}
        charged = {charge.resource: ceil(charge.amount) for charge in charges(row["pod"]["spec"], "ns", {"q": quota})}
        assert charged == positive(row["requests"]), json.dumps(row["pod"])
