"""`kinds.pod.pack` packs the Pods that request a listed resource, and no others."""

import asyncio
import json

import pytest

from berth import embedded
from berth_server.config.faults import ConfigError
from berth_server.config.loading import parse_config
from testkit.calls.replays import check_replay, dump_of
from testkit.cli import Cluster, berth
from testkit.groups.group_objects import pod_group, stage
from testkit.groups.steering import GPU, HOST, PREFERENCES, SERVICE, WEB, added, arrive
from testkit.pods import pod_json
from testkit.property.scheduler_configs import config_of, scheduler_config

OTHER_GPU = "amd.com/gpu"
UNLISTED = "example.com/nic"
PACK = f"kinds: {{pod: {{pack: [{GPU}, {OTHER_GPU}]}}}}\n"
OFFERS = dict.fromkeys((GPU, OTHER_GPU, UNLISTED), "8")
ONE_GPU = {GPU: "1"}
BY_HOST = {"maxSkew": 1, "topologyKey": HOST, "whenUnsatisfiable": "ScheduleAnyway"}


def pod(name, requests, **fields):
    made = pod_json(name, **fields)
    made["spec"]["containers"][0]["resources"]["requests"] |= requests
    return made


def cluster():
    """Only `c` has GPUs in use, and it is last by name and by free cpu."""
    nodes = [added(name, cpu="32", offers=OFFERS) for name in "abc"]
    return [*nodes, SERVICE, pod("busy", dict.fromkeys(OFFERS, "1"), on="c", cpu="8")]


async def nodes_of_replicas(config, requests, **fields):
    harness = await stage(*cluster(), pod_group("g", 3), config=config)
    placed = await arrive(harness, *(pod(name, requests, labels=WEB, **fields) for name in "xyz"))
    return "".join(sorted(placed[name] for name in "xyz"))


@pytest.mark.parametrize(
    ("requests", "fields", "want_nodes"),
    [
        pytest.param(ONE_GPU, {}, "ccc", id="GPUs"),
        pytest.param({OTHER_GPU: "1"}, {}, "ccc", id="the second resource"),
        pytest.param({GPU: "4"}, {}, "aac", id="one Node after another"),
        pytest.param(ONE_GPU, {"schedulingGroup": {"podGroupName": "g"}}, "ccc", id="a gang"),
        pytest.param({}, {}, "abc", id="no GPUs"),
        pytest.param({GPU: "0"}, {}, "abc", id="zero GPUs"),
        pytest.param({UNLISTED: "1"}, {}, "abc", id="another resource"),
        pytest.param(ONE_GPU, PREFERENCES["apart"], "abc", id="a preferred anti-affinity"),
        pytest.param(ONE_GPU, PREFERENCES["spread"], "abc", id="a soft constraint"),
    ],
)
async def test_which_replicas_of_a_service_are_packed(requests, fields, want_nodes):
    assert await nodes_of_replicas(parse_config(PACK), requests, **fields) == want_nodes


def own(**plugins):
    profiles = [{"name": "default"}, {"name": "berth", "schedulerNames": ["berth"], "plugins": plugins}]
    return parse_config(f"{PACK}profiles: {json.dumps(profiles)}")


def imported(**arguments):
    entry = {"name": "NodeResourcesFit", "args": arguments}
    return config_of({"schedulerName": "berth", "pluginConfig": [entry]}, own=PACK)


@pytest.mark.parametrize(
    ("config", "want_nodes", "want_warnings"),
    [
        pytest.param(own(NodeResourcesFit={"weight": 2}), "ccc", 0, id="a second profile"),
        pytest.param(imported(ignoredResources=[UNLISTED]), "ccc", 0, id="kube-scheduler's"),
        pytest.param(
            own(NodeResourcesFit={"arguments": {"scoringStrategy": "MostAllocated"}}), "abc", 1, id="strategy"
        ),
        pytest.param(imported(scoringStrategy={"type": "LeastAllocated"}), "abc", 1, id="kube-scheduler's strategy"),
        pytest.param(own(NodeResourcesFit={"score": False}), "abc", 1, id="no score"),
        pytest.param(own(PodTopologySpread={"arguments": {"defaultConstraints": [BY_HOST]}}), "abc", 0, id="defaults"),
    ],
)
async def test_a_profile_packs_unless_it_says_otherwise(config, want_nodes, want_warnings):
    assert await nodes_of_replicas(config, ONE_GPU) == want_nodes
    assert ["no effect in the profile berth" in warning for warning in config.warnings] == [True] * want_warnings


@pytest.mark.parametrize(
    "name", ["gpu", "", "pods", "Nvidia.com/gpu", "nvidia.com/", f"{GPU},{OTHER_GPU}", "a..b/c", 1]
)
def test_an_invalid_name_is_refused(name):
    with pytest.raises(ConfigError, match=r"kinds\.pod\.pack\[3\]: .*such as nvidia\.com/gpu"):
        parse_config(json.dumps({"kinds": {"pod": {"pack": ["cpu", "hugepages-2Mi", "nvidia.com/mig-1g.5gb", name]}}}))


@pytest.mark.parametrize(("recorded", "tried"), [(PACK, ""), ("", PACK)], ids=["off", "on"])
async def test_a_replay_packs_as_the_server_did_or_as_its_file_says(tmp_path, recorded, tried):
    harness = await stage(*cluster(), pod("x", ONE_GPU), config=parse_config(recorded))
    await harness.drive()
    assert await check_replay(harness, tmp_path) == {"identical": 1}
    (tmp_path / "tried.yaml").write_text(tried)
    [row] = await embedded.replay(str(tmp_path / "dump.json"), config=str(tmp_path / "tried.yaml"))
    assert row["comparison"] == "different"


@pytest.mark.costly
def test_the_command_line_packs_with_a_configuration(tmp_path):
    (tmp_path / "pack.yaml").write_text(PACK)
    files = Cluster(tmp_path, *cluster(), pod("x", ONE_GPU))
    assert "fits on c" in files.ask("explain", "pod/x", "--config", str(tmp_path / "pack.yaml")).output


@pytest.mark.costly
async def test_a_dump_still_packs_with_the_file_of_kube_scheduler(tmp_path):
    dump = await dump_of(await stage(*cluster(), pod("x", ONE_GPU), config=parse_config(PACK)), tmp_path)
    (tmp_path / "s.yaml").write_text(json.dumps(scheduler_config({"schedulerName": "berth"})))
    flags = f"--cluster={dump}", f"--scheduler-config={tmp_path / 's.yaml'}"
    result = await asyncio.to_thread(berth, "plan", "pod/x", "-n", "ns", "--dry-run", *flags)
    assert "fits on c" in result.output
