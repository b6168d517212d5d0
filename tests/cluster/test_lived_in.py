"""A real API server judges the objects of the lived-in cluster, which are loaded past its validation."""

from collections import Counter

from testkit.lived_in import loading
from testkit.lived_in.cluster import LivedIn


def test_its_objects_are_served_and_valid(bare_cluster) -> None:
    world = LivedIn(6, pods_per_node=10)
    arriving = [*world.workload(kind="Job", gpus=1).pending(), *world.workload(kind="StatefulSet").pending()]
    loading.load(bare_cluster, world.objects)
    loading.add(bare_cluster, arriving)
    checked = Counter()
    for thing in [*world.objects, *arriving]:
        meta, path = thing["metadata"], loading.collection(thing)
        assert bare_cluster.call("GET", f"{path}/{meta['name']}")["metadata"]["uid"] == meta["uid"]
        copy = thing | {"metadata": meta | {"name": "copy"}}
        checked[bare_cluster.call("POST", f"{path}?dryRun=All&fieldValidation=Strict", copy)["kind"]] += 1
    assert checked["Pod"] > 60
