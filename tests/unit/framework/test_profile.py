"""Profiles: the operator's configuration is validated against the plugin registry, and each error has a path."""

from typing import Any

import pytest

from berth_server.config.file import PluginConfig
from berth_server.framework.enabled_plugins import ProfileError
from berth_server.framework.profile import build
from berth_server.kinds.run.plugins import PLUGINS
from berth_server.kinds.run.plugins.least_loaded import LeastLoaded

PATH = "profiles[0].plugins.X"


def choice(name: str, **fields: Any) -> PluginConfig:
    """Build the configuration of one plugin."""
    return PluginConfig(name, path=PATH, **fields)


def test_every_plugin_as_it_comes() -> None:
    """By default all plugins are enabled, in registry order, with their default weights and arguments."""
    profile = build("default", (), PLUGINS)
    assert [plugin.NAME for plugin in profile.filters] == [
        "LeavingPods",
        "RuntimePodAvailability",
        "WorkspacePlacement",
        "RunAffinity",
        "ExistingRunAntiAffinity",
        "SessionIsolation",
        "RuntimePodStandingReservations",
        "FailingPodPause",
    ]
    assert [(plugin.NAME, weight) for plugin, weight in profile.scores] == [
        ("PreferredRunAffinity", 1),
        ("LeastLoaded", 1),
    ]
    assert [score.NAME if score else None for score in profile.argmax_scores] == [None, "LeastLoaded"]
    assert profile.arguments["WorkspacePlacement"] == {"unbound": "wait", "moves": True}


def test_reasons_stand_in_filter_chain_order() -> None:
    """This is also the order of the codes and of the reasons in a diagnosis. Each reason has queueing hints."""
    profile = build("default", (), PLUGINS)
    assert [reason for _, reason in profile.reasons] == [
        "RuntimePodLeaving",
        "RuntimePodTerminating",
        "RuntimePodNotReady",
        "StaleHeartbeat",
        "SkewedClock",
        "InvalidCapacity",
        "ResourceNotAdvertised",
        "InsufficientCapacity",
        "WorkspaceMismatch",
        "WorkspaceLost",
        "WorkspacePinned",
        "WorkspaceNotFound",
        "WorkspacePending",
        "UnsatisfiedRunAffinity",
        "UnsatisfiedRunAntiAffinity",
        "ExistingRunAntiAffinity",
        "HeldBySession",
        "SessionNeedsEmptyPod",
        "ReservedForWaiting",
        "RuntimePodPaused",
    ]
    assert set(profile.hints) == {reason for _, reason in profile.reasons}
    assert all(profile.hints.values()), "every reason can be cured by something"


def test_a_choice_switches_off_weighs_and_sets() -> None:
    """Plugins that are not mentioned keep their defaults, and the order of the entries does not matter."""
    profile = build(
        "mine",
        [
            choice("LeastLoaded", weight=7),
            choice("WorkspacePlacement", arguments={"unbound": "ignore"}),
            choice("ExistingRunAntiAffinity", enabled=False),
            choice("PreferredRunAffinity", enabled=False),
        ],
        PLUGINS,
    )
    assert [plugin.NAME for plugin in profile.filters] == [
        "LeavingPods",
        "RuntimePodAvailability",
        "WorkspacePlacement",
        "RunAffinity",
        "SessionIsolation",
        "RuntimePodStandingReservations",
        "FailingPodPause",
    ]
    assert [(plugin.NAME, weight) for plugin, weight in profile.scores] == [("LeastLoaded", 7)]
    assert len(profile.argmax_scores) == 1
    assert profile.arguments["WorkspacePlacement"] == {"unbound": "ignore", "moves": True}
    assert "ExistingRunAntiAffinity" not in profile.arguments


@pytest.mark.parametrize(
    ("wrong", "want"),
    [
        pytest.param(
            choice("LeastLoded"), f"{PATH}: unknown plugin 'LeastLoded'; did you mean LeastLoaded?", id="typo"
        ),
        pytest.param(
            choice("Other"),
            f"{PATH}: unknown plugin 'Other'; known plugins: LeavingPods, RuntimePodAvailability, "
            "WorkspacePlacement, RunAffinity, ExistingRunAntiAffinity, SessionIsolation, "
            "RuntimePodStandingReservations, FailingPodPause, PreferredRunAffinity, LeastLoaded",
            id="unknown plugin",
        ),
        pytest.param(
            choice("WorkspacePlacement", arguments={"unbond": "wait"}),
            f"{PATH}.arguments.unbond: unknown argument of WorkspacePlacement; did you mean unbound?",
            id="unknown argument",
        ),
        pytest.param(
            choice("LeastLoaded", arguments={"mode": 1}),
            f"{PATH}.arguments.mode: unknown argument of LeastLoaded; known arguments: none",
            id="an argument for a plugin without any",
        ),
        pytest.param(
            choice("WorkspacePlacement", arguments={"unbound": "sometimes"}),
            f"{PATH}.arguments.unbound: must be one of wait, ignore, auto, not 'sometimes'",
            id="a word that is not accepted",
        ),
        pytest.param(
            choice("WorkspacePlacement", arguments={"unbound": None}),
            f"{PATH}.arguments.unbound: must be one of wait, ignore, auto, not None",
            id="null",
        ),
        pytest.param(
            choice("WorkspacePlacement", arguments={"unbound": ["wait"]}),
            f"{PATH}.arguments.unbound: must be one of wait, ignore, auto, not ['wait']",
            id="a list",
        ),
        pytest.param(
            choice("WorkspacePlacement", enabled=False, arguments={"unbound": "sometimes"}),
            f"{PATH}.arguments.unbound: must be one of wait, ignore, auto, not 'sometimes'",
            id="also where it is switched off",
        ),
        pytest.param(
            choice("RunAffinity", weight=2),
            f"{PATH}.weight: plugin 'RunAffinity' does not score, so it has no weight",
            id="a weight for a filter",
        ),
    ],
)
def test_what_is_wrong_is_named_with_its_path(wrong: PluginConfig, want: str) -> None:
    """Invalid configuration fails at startup, with one sentence that gives the path and the valid values."""
    with pytest.raises(ProfileError) as caught:
        build("default", [wrong], PLUGINS)
    assert str(caught.value) == want


def test_a_plugin_is_registered_once() -> None:
    """A duplicate would be scored twice, which would silently double its weight."""
    with pytest.raises(ProfileError, match="twice"):
        build("default", (), [LeastLoaded, LeastLoaded])
