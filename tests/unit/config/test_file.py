"""The configuration file: parsing, and the path in each error."""

import pytest

from berth_server.config.faults import ConfigError
from berth_server.config.file import CertificateUser, Config, GroupsConfig, PluginConfig, PodsConfig, ProfileConfig
from berth_server.config.loading import parse_config

KNOWN_KEYS = (
    "profiles, kinds, groups, queue, preemption, reservations, "
    "certificateUsers, cluster, listen, metricsListen, driver, role, asOf, play, schedulerConfig, logFormat, logLevel, "
    "reflection, kubeconfig, context, events, logDecisions, rescueScheduled, traces, "
    "leaderElect, leaseName, leaseNamespace,"
    " leaseDuration, renewDeadline, retryPeriod, advertise, tlsCertFile, tlsKeyFile, tlsClientCaFile, healthListen, "
    "metricsTokenFile, metricsNamesTokenFile, metricsTls, auth, ordinaryTokens, "
    "extenderListen, extenderClientCaFile, extenderProfile"
)


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("", Config(), id="empty"),
        pytest.param("# nothing\n", Config(), id="a-comment"),
        pytest.param(
            "certificateUsers: {a.b/c: {user: u, groups: [g]}, d: {user: v}}",
            Config(certificates={"a.b/c": CertificateUser("u", ("g",)), "d": CertificateUser("v")}),
            id="certificates",
        ),
        pytest.param("profiles:", Config(), id="null"),
        pytest.param("groups: {podGroup: off}", Config(groups=GroupsConfig("off")), id="no groups"),
        pytest.param(
            "groups: {podGroup: v1beta1, compositePodGroup: v1alpha3}",
            Config(groups=GroupsConfig("v1beta1", "v1alpha3")),
            id="groups by version",
        ),
        pytest.param("profiles: []", Config(), id="no-profiles"),
        pytest.param("profiles: [{name: default}]", Config(), id="default-by-name"),
        pytest.param(
            "profiles: [{name: packed}]",
            Config(
                (ProfileConfig("default"), ProfileConfig("packed")),
                warnings=(
                    (
                        "profiles: none is named default, so the built-in profile is used unless a call names another;"
                        " rename one to default, or put `- name: default` first to keep this"
                    ),
                ),
            ),
            id="default-is-always-there",
        ),
        pytest.param(
            "profiles:\n"
            "- name: default\n"
            "  plugins:\n"
            "    LeastLoaded: {weight: 1000000}\n"
            "    RunAffinity: {enabled: false}\n"
            "    WorkspacePlacement:\n"
            "      arguments: {unbound: wait}\n"
            "    ExistingRunAntiAffinity:\n",
            Config(
                (
                    ProfileConfig(
                        "default",
                        (
                            PluginConfig("LeastLoaded", weight=1_000_000, path="profiles[0].plugins.LeastLoaded"),
                            PluginConfig("RunAffinity", enabled=False, path="profiles[0].plugins.RunAffinity"),
                            PluginConfig(
                                "WorkspacePlacement",
                                arguments={"unbound": "wait"},
                                path="profiles[0].plugins.WorkspacePlacement",
                            ),
                            PluginConfig("ExistingRunAntiAffinity", path="profiles[0].plugins.ExistingRunAntiAffinity"),
                        ),
                    ),
                )
            ),
            id="plugins",
        ),
        pytest.param(
            "driver: off\nasOf: 2026-03-01T12:00:00Z\nlisten: [a, b]\nreflection: false",
            Config(
                settings={
                    "driver": "off",
                    "asOf": "2026-03-01T12:00:00Z",
                    "listen": ["a", "b"],
                    "reflection": False,
                }
            ),
            id="settings-stay-as-written",
        ),
    ],
)
def test_reads_a_file(text: str, want: Config) -> None:
    """Omitted keys get defaults. `off` and timestamps stay strings."""
    assert parse_config(text) == want


def _plugin(text: str) -> str:
    return f"profiles: [{{name: default, plugins: {{LeastLoaded: {text}}}}}]"


@pytest.mark.one_in(5)
@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param(
            _plugin("{weight: 0}"),
            "profiles[0].plugins.LeastLoaded.weight: must be an integer, 1 to 1000000",
            id="weight-zero",
        ),
        pytest.param(
            _plugin("{weight: 1000001}"),
            "profiles[0].plugins.LeastLoaded.weight: must be an integer, 1 to 1000000",
            id="weight-large",
        ),
        *(
            pytest.param(
                _plugin(f"{{weight: {weight}}}"),
                "profiles[0].plugins.LeastLoaded.weight: must be an integer, 1 to 1000000",
                id=f"weight-{name}",
            )
            for name, weight in {"boolean": "true", "fraction": "2.5", "text": '"2"', "list": "[1]"}.items()
        ),
        pytest.param(
            _plugin("{enabled: yes}"),
            "profiles[0].plugins.LeastLoaded.enabled: must be true or false",
            id="enabled-word",
        ),
        pytest.param(
            _plugin("{enable: true}"),
            "profiles[0].plugins.LeastLoaded.enable: is not known; did you mean enabled?",
            id="unknown-key-of-a-plugin",
        ),
        pytest.param(
            _plugin("5"), "profiles[0].plugins.LeastLoaded: must be an object with names as keys", id="plugin-number"
        ),
        pytest.param(
            _plugin("{arguments: [a]}"),
            "profiles[0].plugins.LeastLoaded.arguments: must be an object with names as keys",
            id="arguments-list",
        ),
        pytest.param(
            "profiles: [{name: default, plugins: [LeastLoaded]}]",
            "profiles[0].plugins: must be an object with names as keys",
            id="plugins-list",
        ),
        pytest.param(
            "profiles: [{name: default, plugins: {LeastLoaded: {}, LeastLoaded: {}}}]",
            "line 1: duplicate key 'LeastLoaded', first in line 1",
            id="plugin-twice",
        ),
        pytest.param(
            "profiles: [{name: a}, {name: b}, {name: a}]",
            "profiles[2].name: 'a' is already the name of profiles[0]",
            id="profile-twice",
        ),
        pytest.param(
            "profiles: [{}]", "profiles[0].name: must be a string of 1 to 253 characters", id="profile-without-name"
        ),
        pytest.param(
            "profiles: [{name: 7}]", "profiles[0].name: must be a string of 1 to 253 characters", id="profile-number"
        ),
        pytest.param(
            "profiles: [{name: a, weights: {}}]",
            "profiles[0].weights: is not known; known are name, plugins, schedulerNames, preemption, resizePreemption",
            id="unknown-key-of-a-profile",
        ),
        pytest.param("profiles: {}", "profiles: must be a list", id="profiles-object"),
        pytest.param(
            "certificateUsers: []", "certificateUsers: must be an object with names as keys", id="certificates"
        ),
        pytest.param(
            "certificateUsers: {a: {groups: [x]}}",
            "certificateUsers.a.user: must be the name of a user, such as system:serviceaccount:team-a:planner",
            id="certificate-user",
        ),
        pytest.param(
            "certificateUsers: {a: {user: x, groups: y}}",
            "certificateUsers.a.groups: must be a list of names",
            id="certificate-groups",
        ),
        pytest.param("kinds: {node: {}}", "kinds.node: is not known; known are pod, run", id="kind-unknown"),
        pytest.param("kinds: {run: {mode: read}}", "kinds.run.mode: must be auto, schedule, off", id="run-mode"),
        pytest.param("kinds: {pod: read}", "kinds.pod: must be an object with names as keys", id="kind-word"),
        pytest.param("kinds: {pod: {mode: on}}", "kinds.pod.mode: must be off, read, schedule", id="kind-mode"),
        pytest.param(
            "kinds: {pod: {schedulerNames: []}}",
            "kinds.pod.schedulerNames: must be a list of 1 to 16 names of 1 to 63 characters",
            id="kind-no-names",
        ),
        pytest.param(
            "kinds: {pod: {extendedSchedulers: [berth]}}",
            "kinds.pod.extendedSchedulers: must not name berth, which is in schedulerNames",
            id="kind-own-extenders",
        ),
        pytest.param(
            "kinds: {pod: {runtimePods: 1}}", "kinds.pod.runtimePods: must be true or false", id="kind-runtime-pods"
        ),
        pytest.param(
            "groups: {podGroup: v1}", "groups.podGroup: must be off, v1beta1, v1alpha3, v1alpha2", id="group-version"
        ),
        pytest.param(
            "groups: {podGroup: off, compositePodGroup: v1beta1}",
            "groups.compositePodGroup: must be off when podGroup is off: its members are in PodGroups",
            id="composites-alone",
        ),
        pytest.param(
            "groups: {workload: off}",
            "groups.workload: is not known; known are podGroup, compositePodGroup, partialTimeout, acceptSplit",
            id="group-kind",
        ),
        pytest.param(
            "groups: {partialTimeout: soon}",
            "groups.partialTimeout: must be a duration such as 5m, or 0 for no timeout",
            id="partial-timeout",
        ),
        pytest.param("colour: []", f"colour: is not known; known are {KNOWN_KEYS}", id="unknown-key"),
        pytest.param("profile: []", "profile: is not known; did you mean profiles?", id="a-letter-missing"),
        pytest.param("qeueu: {}", "qeueu: is not known; did you mean queue?", id="letters-swapped"),
        pytest.param("kinds: {run: {shareby: a}}", "kinds.run.shareby: is not known; did you mean shareBy?", id="case"),
        pytest.param("[]", "the file: must be an object with names as keys", id="a-list"),
        pytest.param("1: 2", f"1: is not known; known are {KNOWN_KEYS}", id="a-number-as-key"),
        pytest.param("driver: off\n\ndriver: off", "line 3: duplicate key 'driver', first in line 1", id="key-twice"),
        pytest.param("a:\n\tb: 1", "line 2: broken YAML: found a tab; use spaces instead", id="no-yaml"),
        pytest.param("a: 1\n---\nb: 1", "line 2: has a second document; remove it", id="two-documents"),
        pytest.param("a:\n- !!int x", "line 2: 'x' is not of type !!int", id="not-of-its-tag"),
        pytest.param('a: 1\nb: "x\x01"', "line 2: broken YAML: control characters are not allowed", id="control"),
        pytest.param("- " * 501, "line 1: nests deeper than 500 levels", id="deep"),
    ],
)
def test_names_the_path_of_a_fault(text: str, want: str) -> None:
    """Each error is one sentence that starts with its location."""
    with pytest.raises(ConfigError) as caught:
        parse_config(text)
    assert caught.value.faults == (want,)


def test_tells_all_faults_at_once() -> None:
    """All errors are reported together, one per line."""
    with pytest.raises(ConfigError) as caught:
        parse_config("profiles: [{name: '', plugins: {A: {weight: 0}, B: {enabled: 1}}}]\nextra: 1")
    assert str(caught.value).splitlines() == [
        f"extra: is not known; known are {KNOWN_KEYS}",
        "profiles[0].name: must be a string of 1 to 253 characters",
        "profiles[0].plugins.A.weight: must be an integer, 1 to 1000000",
        "profiles[0].plugins.B.enabled: must be true or false",
    ]


def test_an_anchor_that_contains_itself_ends() -> None:
    """The search for duplicates walks each node once."""
    with pytest.raises(ConfigError):
        parse_config("a: &a [*a]")


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("", PodsConfig(), id="absent"),
        pytest.param("kinds: {pod: {mode: off}}", PodsConfig(mode="off"), id="off"),
        pytest.param("kinds: {pod: {mode: read}}", PodsConfig(mode="read"), id="read"),
        pytest.param("kinds: {pod: {extendedSchedulers: [a]}}", PodsConfig(extended_schedulers=("a",)), id="extended"),
        pytest.param(
            "kinds: {pod: {mode: schedule, schedulerNames: [a, b], runtimePods: true}}",
            PodsConfig("schedule", ("a", "b"), runtime_pods=True),
            id="schedule",
        ),
    ],
)
def test_reads_what_becomes_of_pods(text: str, want: PodsConfig) -> None:
    """`kinds.pod` configures how Pods are handled."""
    assert parse_config(text).pods == want
