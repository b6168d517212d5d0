"""What an operator sees and sets of preemption: the settings, the rights, the decisions and their replay."""

import json

import pytest

from berth import embedded
from berth.cli.watch import COLUMNS
from berth_server.api.decisions import DecisionsRequest
from berth_server.app.components import build_kinds, preemption_of
from berth_server.app.demo.console import describe_preemptions
from berth_server.app.needs import needed_rights
from berth_server.config.faults import ConfigError
from berth_server.config.file import PreemptionConfig
from berth_server.config.loading import parse_config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.kube.memory.manifests import load_cluster
from berth_server.kube.scheme import Scheme
from berth_server.rpc.codec.history import decisions_responses
from testkit.calls.replays import check_replay, dump_of
from testkit.files.loading import whole
from testkit.paths import QUICKSTART
from testkit.pods import node_json, pod_json
from testkit.victims.builders import full, gang, high
from testkit.victims.preempting import KINDS, Preempting


def test_the_settings():
    text = """preemption: {enabled: true, hardBudgets: true, minRunTime: 1m, runs: true, terminationTimeout: 5s,
        maxRepeats: 1, repeatPause: 1h, evictionsPerMinute: 7}"""
    assert parse_config(text).preemption == PreemptionConfig(True, True, 60, True, 5, 1, 3600, 7)


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("enabled: 'no'", "enabled: must be true or false"),
        ("enable: true", "enable: is not known"),
        ("terminationTimeout: 0", "terminationTimeout: must be a duration"),
        ("evictionsPerMinute: 0", "evictionsPerMinute: must be an integer, 1 to"),
        ("maxRepeats: true", "maxRepeats: must be an integer, 1 to"),
    ],
)
def test_a_bad_setting(text, fault):
    with pytest.raises(ConfigError, match=f"preemption.{fault}"):
        parse_config(f"preemption: {{{text}}}")


@pytest.mark.parametrize(
    ("settings", "text", "enabled"),
    [
        pytest.param(Settings(), "{}", False, id="real cluster"),
        pytest.param(Settings(), "{hardBudgets: true}", False, id="other settings"),
        pytest.param(Settings(), "{enabled: true}", True, id="asked for"),
        pytest.param(Settings(role="reader"), "{enabled: true}", False, id="reader"),
        pytest.param(Settings(cluster="a.yaml"), "{}", False, id="files"),
        pytest.param(Settings(cluster="a.yaml", play=20.0), "{}", True, id="simulated"),
        pytest.param(Settings(cluster="a.yaml", play=20.0), "{enabled: false}", False, id="simulated, turned off"),
    ],
)
def test_it_is_off_until_asked_for(settings, text, enabled):
    config = parse_config(f"kinds: {{pod: {{mode: schedule}}}}\npreemption: {text}")
    assert preemption_of(settings, config).enabled is enabled
    rights = needed_rights(settings, config, Kinds(build_kinds(settings, config)), "berth")
    deletes = any((each.verb, each.api.plural) == ("delete", "pods") for each in rights)
    assert deletes == (enabled and settings.play is None)


@pytest.mark.parametrize(
    ("namespace", "detail"), [("", "on n0; evicts other/b, ns/a"), ("ns", "on n0; evicts ns/a and 1 more")]
)
async def test_a_watch_shows_the_victims_that_the_caller_may_see(namespace, detail):
    victims = [pod_json("a", on="n0"), pod_json("b", namespace="other", on="n0", priority=1)]
    h = await Preempting(node_json("n0"), *victims, high()).start()
    await h.drive()
    (response,) = decisions_responses(await h.service.decisions.read(DecisionsRequest(namespace=namespace)))
    shown = [{each.head: each.cell(row, None) for each in COLUMNS} for row in response.decisions]
    assert [(each["OUTCOME"], each["DETAIL"]) for each in shown][1] == ("PREEMPTING", detail)
    assert ("other" in str(response)) == (not namespace)


async def test_preemptions_replay(tmp_path):
    h = await Preempting(*full(1, 1, 1), high(), *gang()).start()
    await h.run_for(2)
    await h.terminate("v0", "v1", "v2")
    assert (await check_replay(h, tmp_path))["feasible"] == 2


async def test_a_replay_finds_a_preemption_that_would_not_have_helped(tmp_path):
    h = await Preempting(*full(1, 1), high()).start()
    await h.drive()
    path = await dump_of(h, tmp_path)
    dump = json.loads(path.read_text())
    (victim,) = dump["decisions"][1]["result"]["preemption"]["victims"]
    victim["uid"] = ({"ns/v0", "ns/v1"} - {victim["uid"]}).pop()
    path.write_text(json.dumps(dump))
    assert [row["comparison"] for row in await embedded.replay(str(path))][1] == "different"


async def test_the_gang_of_the_quickstart_preempts():
    cluster = whole(load_cluster(str(QUICKSTART), Scheme(KINDS.followed, KINDS.decoder)))
    h = await Preempting(*(each for each in cluster.objects if each["kind"] != "Run")).start()
    await h.drive()
    assert not h.evicted
    for name in ("render-0", "render-1"):
        await h.change("Pod", name, {"spec": {"schedulingGates": None}}, "studio")
    await h.run_for(3)
    assert h.evicted == ["crawler-1", "crawler-2"]
    (line,) = describe_preemptions(list(h.service.decisions))
    assert line.endswith("  PodGroup studio/render preempts: studio/crawler-1, studio/crawler-2")
