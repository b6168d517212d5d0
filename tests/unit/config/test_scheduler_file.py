"""kube-scheduler's configuration file becomes the same profiles that Berth's own file describes."""

import json
from importlib.metadata import EntryPoint, EntryPoints
from textwrap import indent
from unittest import mock

import pytest
import yaml

from berth_server.app.components import build_kinds, engines_of, filter_warnings
from berth_server.app.errors import StartError
from berth_server.config import scheduler_file
from berth_server.config.faults import ConfigError
from berth_server.config.loading import load_config, parse_config
from berth_server.config.resolve import resolve
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from testkit.property.scheduler_configs import config_of, scheduler_config

FILE = yaml.safe_dump(scheduler_config({"schedulerName": "packer"}))
CONFIG_MAP = f"apiVersion: v1\nkind: ConfigMap\ndata:\n  notes: text\n  a.yaml: |\n{indent(FILE, '    ')}"
ALL = {"disabled": [{"name": "*"}]}
FIT = "NodeResourcesFit"


@pytest.fixture
def write(tmp_path, monkeypatch):
    """Return a function that writes a file and returns its short name."""
    monkeypatch.chdir(tmp_path)

    def written(content, name="s.yaml"):
        (tmp_path / name).write_text(content if isinstance(content, str) else json.dumps(content))
        return name

    return written


def engines(config):
    return engines_of(config, Kinds(build_kinds(Settings(cluster="-"), config)))


def built(**profile):
    return engines(config_of(profile))["default-scheduler"]["Pod"].profile


def on(name, **weight):
    return {"enabled": [{"name": name, **weight}]}


def off(name):
    return {"disabled": [{"name": name}]}


def with_arguments(name, **args):
    return {"pluginConfig": [{"name": name, "args": args}]}


@pytest.mark.parametrize(
    "text",
    [
        pytest.param(FILE, id="plain"),
        pytest.param(CONFIG_MAP, id="ConfigMap"),
        pytest.param(f"kind: ServiceAccount\n---\n{CONFIG_MAP}\n---\n", id="among-manifests"),
        pytest.param(json.dumps({"kind": "List", "items": [yaml.safe_load(CONFIG_MAP)]}), id="List"),
    ],
)
def test_every_form_is_read_and_only_with_its_flag(write, text):
    assert [profile.name for profile in load_config(None, write(text)).profiles] == ["default", "packer"]
    with pytest.raises(ConfigError, match=r"^s\.yaml: is a configuration of kube-scheduler: .* --scheduler-config"):
        load_config("s.yaml")


@pytest.mark.parametrize(
    ("plugins", "want_filter", "want_weight"),
    [
        pytest.param({}, True, 3, id="default"),
        pytest.param({"score": off("TaintToleration")}, True, None, id="no-score"),
        pytest.param({"score": ALL, "preScore": ALL}, True, None, id="no-scores"),
        pytest.param({"filter": off("TaintToleration")}, False, 3, id="no-filter"),
        pytest.param({"multiPoint": off("TaintToleration")}, False, None, id="neither"),
        pytest.param({"multiPoint": on("TaintToleration")}, True, 1, id="listed-without-weight"),
        pytest.param({"multiPoint": ALL | on("TaintToleration", weight=5)}, True, 5, id="enabled-wins"),
        pytest.param({"multiPoint": ALL, "filter": on("TaintToleration")}, True, None, id="only-filter"),
        pytest.param({"score": ALL | on("TaintToleration", weight=0)}, True, 1, id="zero-is-one"),
        pytest.param({"multiPoint": on("TaintToleration", weight=5), "score": ALL}, True, None, id="point-disables"),
        pytest.param(
            {"multiPoint": on("TaintToleration", weight=5), "score": on("TaintToleration", weight=7)},
            True,
            7,
            id="point-has-the-weight",
        ),
    ],
)
def test_extension_points_override_multi_point(plugins, want_filter, want_weight):
    profile = built(plugins=plugins)
    assert ("TaintToleration" in [plugin.NAME for plugin in profile.filters]) is want_filter
    assert ("TaintToleration" in profile.disabled_filters) is not want_filter
    assert {plugin.NAME: weight for plugin, weight in profile.scores}.get("TaintToleration") == want_weight


def test_an_empty_file_is_the_default_profile():
    """Keys that only tune the process are skipped, and so are the plugins that older versions list."""
    arguments = [
        {"name": "DefaultPreemption", "args": {"minCandidateNodesAbsolute": 100}},
        {"name": "VolumeBinding", "args": {"kind": "VolumeBindingArgs", "bindTimeoutSeconds": 600}},
        {"name": "PodTopologySpread", "args": {"defaultingType": "System"}},
        {"name": "DynamicResources", "args": {"filterTimeout": "10s"}},
        {"name": "NodeAffinity"},
    ]
    profile = {"pluginConfig": arguments, "plugins": {"multiPoint": on("EBSLimits")}, "percentageOfNodesToScore": 5}
    config = config_of(profile, parallelism=16, clientConnection={"qps": 50}, leaderElection={"leaderElect": True})
    default, imported = (of_kinds["Pod"].profile for of_kinds in engines(config).values())
    assert imported.reasons == default.reasons
    assert [(type(plugin), weight) for plugin, weight in imported.scores] == [
        (type(plugin), weight) for plugin, weight in default.scores
    ]
    assert (imported.preempts, imported.disabled_filters, config.profiles[1].unsupported) == (True, (), ())


def test_both_files_say_the_same():
    plugins = {"score": off("TaintToleration"), "filter": off("VolumeZone"), "postFilter": ALL}
    plugins["multiPoint"] = off("DeferredPodScheduling")
    own = """
    profiles:
      - name: default
        schedulerNames: [default-scheduler]
        preemption: false
        resizePreemption: false
        plugins:
          TaintToleration: {score: false}
          NodeVolumes: {arguments: {disabledChecks: [VolumeZone]}}
    """

    def facts(profile):
        scores = [(plugin.NAME, weight) for plugin, weight in profile.scores]
        preempts = profile.preempts, profile.preempts_to_resize
        return profile.reasons, scores, preempts, profile.disabled_filters, profile.scheduler_names

    of_own = engines(parse_config(own))
    assert facts(built(plugins=plugins)) == facts(of_own["default"]["Pod"].profile)
    assert not built(plugins=plugins).preempts_to_resize
    assert [line.partition(",")[0] for line in filter_warnings(of_own)] == [
        "profile default does not filter by VolumeZone"
    ]


@pytest.mark.parametrize(
    ("own", "want"),
    [
        pytest.param("", ("a", "default"), id="only-those-of-the-file"),
        pytest.param("kinds: {pod: {schedulerNames: [berth, a]}}", ("berth", "a", "default"), id="and-those-listed"),
    ],
)
def test_the_profiles_name_the_pods_to_schedule(own, want):
    config = config_of({"schedulerName": "a"}, {"schedulerName": "default"}, own=own)
    assert config.pods.scheduler_names == want
    assert len(engines(config)) == 3
    assert "Pod" in Kinds(build_kinds(Settings(), config))


@pytest.mark.parametrize(
    ("content", "want"),
    [
        pytest.param("profiles: []", "has no KubeSchedulerConfiguration", id="berths-file"),
        pytest.param("a: ]", "line 1: ", id="not-yaml"),
        pytest.param(f"{FILE}---\n{CONFIG_MAP}", "has 2 objects of kind", id="two"),
        pytest.param(CONFIG_MAP + "    a: [", "data.a.yaml: line ", id="not-yaml-in-a-ConfigMap"),
        pytest.param(FILE.replace("/v1", "/v1beta3"), "apiVersion: must be kubescheduler.config.k8s.io/v1", id="old"),
        pytest.param(scheduler_config({"pluginconfig": []}), "profiles[0].pluginconfig: is not known", id="typo"),
        pytest.param(scheduler_config({"plugins": {"scores": {}}}), "profiles[0].plugins.scores: is not", id="point"),
        pytest.param(scheduler_config({}, {}), "profiles[0].schedulerName: must be set", id="unnamed"),
        pytest.param(scheduler_config(*[{"schedulerName": "a"}] * 2), "profiles[1].schedulerName: 'a'", id="twice"),
        pytest.param(
            scheduler_config({"plugins": {"score": on(FIT, weight=-1)}}),
            "profiles[0].plugins.score.enabled[0].weight: must be an integer, 0 to",
            id="weight",
        ),
        pytest.param(
            scheduler_config({"plugins": {"score": on("NodePorts")}}),
            "profiles[0].plugins.score.enabled[0]: NodePorts has no score",
            id="no-such-point",
        ),
        pytest.param(
            scheduler_config(with_arguments("PodTopologySpread", defaultConstraints=[{}])),
            "profiles[0].pluginConfig[0].args.defaultingType: must be List",
            id="constraints-without-List",
        ),
    ],
)
def test_an_error_names_the_file_and_the_field(write, content, want):
    with pytest.raises(ConfigError) as caught:
        load_config(None, write(content))
    assert caught.value.faults[0].startswith(f"s.yaml: {want}")


@pytest.mark.parametrize(
    ("plugin", "args", "want"),
    [
        (FIT, {"scoringStrategy": {"type": "Most"}}, "scoringStrategy.type: must be LeastAllocated"),
        (FIT, {"scoringStrategy": {"type": "MostAllocated", "resources": [{}]}}, "scoringStrategy.resources[0].name"),
        (FIT, {"ignoredResourceGroups": ["a/b"]}, "ignoredResourceGroups: a group is"),
        (FIT, {"scoringstrategy": {}}, "scoringstrategy: unknown argument"),
        ("VolumeBinding", {"shape": [{"utilization": 5}, {"utilization": 5}]}, "shape: needs points with rising"),
        ("InterPodAffinity", {"hardPodAffinityWeight": 101}, "hardPodAffinityWeight: must be an integer, 0 to 100"),
        ("DynamicResources", {"bindingTimeout": "0.5s"}, "bindingTimeout: must be a duration of at least 1s"),
        ("DynamicResources", {"bindingTimeout": 600}, "bindingTimeout: must be a duration of at least 1s"),
        ("NodeAffinity", {"addedAffinity": {"nodeAffinity": {}}}, "addedAffinity.nodeAffinity: is not known"),
        ("NodeResourcesBalancedAllocation", {"resources": [{"name": "cpu", "weight": 2}]}, "resources: all"),
    ],
)
def test_a_bad_argument_is_named(plugin, args, want):
    with pytest.raises(StartError) as caught:
        built(**with_arguments(plugin, **args))
    assert str(caught.value).startswith(f"s.yaml: profiles[0].pluginConfig[0].args.{want}")


@pytest.mark.parametrize(
    ("own", "want"),
    [
        ("profiles: [{name: default, schedulerNames: [packer]}]", "profiles: 'packer' has a profile in the file of"),
        ("profiles: [{name: default}, {name: packer}]", "profiles: 'packer' has a profile in the file of"),
        ("kinds: {pod: {mode: off}}", "kinds.pod.mode: --scheduler-config is about Pods"),
        ("kinds: {pod: {mode: schedule, extendedSchedulers: [packer]}}", "kinds.pod.extendedSchedulers: must not"),
    ],
)
def test_the_two_files_must_not_contradict_each_other(write, own, want):
    with pytest.raises(ConfigError, match=f"^b.yaml: {want}"):
        load_config(write(f"{own}\nschedulerConfig: {write(FILE)}", "b.yaml"))


@pytest.mark.parametrize(
    ("plugins", "want"),
    [
        ({"score": off("TaintTolerations")}, "TaintTolerations is not a default plugin"),
        ({"multiPoint": off("GangScheduling")}, "a profile cannot turn GangScheduling off"),
        ({"preBind": off("VolumeBinding")}, "Berth runs reserve and preBind of VolumeBinding"),
    ],
)
def test_a_setting_without_effect_is_a_warning(write, plugins, want):
    (warning,) = load_config(None, write(scheduler_config({"plugins": plugins}))).warnings
    assert warning.startswith("s.yaml: profiles[0].plugins")
    assert want in warning


def test_an_unknown_plugin_and_an_extender_stop_the_server(write):
    extender = {"urlPrefix": "https://user:secret@gpus.example", "enableHTTPS": True}
    path = write(scheduler_config({"plugins": {"multiPoint": on("CapacityScheduling")}}, extenders=[extender]))
    with pytest.raises(ConfigError) as caught:
        resolve({}, {"BERTH_SCHEDULER_CONFIG": path})
    assert [fault.partition(": remove")[0] for fault in caught.value.faults] == [
        "s.yaml: Berth cannot run CapacityScheduling",
        "s.yaml: Berth cannot run Extender https://gpus.example",
    ]


@pytest.mark.parametrize(
    "plugins",
    [
        pytest.param({"multiPoint": on("Coscheduling") | {"disabled": [{"name": "PrioritySort"}]}}, id="chart"),
        pytest.param(
            {"permit": on("Coscheduling"), "queueSort": on("Coscheduling") | {"disabled": [{"name": "*"}]}}, id="points"
        ),
    ],
)
def test_coscheduling_is_built_in(write, plugins):
    profile = {"plugins": plugins} | with_arguments("Coscheduling", permitWaitingTimeSeconds=10)
    assert not load_config(None, write(scheduler_config(profile))).warnings
    assert not config_of(profile).profiles[1].unsupported


def test_an_installed_plugin_of_the_same_name_runs():
    profile = {"plugins": {"score": on("Cost", weight=4)}} | with_arguments("Cost", currency="EUR")
    points = EntryPoints([EntryPoint("Cost", "m:Cost", "berth.plugins")])
    with mock.patch.object(scheduler_file, "entry_points", return_value=points):
        imported = config_of(profile).profiles[1]
    cost = imported.plugins[-1]
    assert (cost.name, cost.filter, cost.score, cost.weight) == ("Cost", False, True, 4)
    assert (cost.arguments, imported.unsupported) == ({"currency": "EUR"}, ())
