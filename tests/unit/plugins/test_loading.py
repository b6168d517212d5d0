"""Finding plugins by their entry points, and the errors for their declarations and arguments."""

import subprocess
import sys
from typing import Literal

import pytest

from berth.plugins import ArrayFilter, Filter, QueueSort, Reads, Score
from berth_server.app.components import build_kinds, engines_of
from berth_server.app.errors import StartError
from berth_server.config.loading import parse_config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from testkit.plugins.installing import install
from testkit.plugins.staging import config_of, wired

PATH = "profiles[0].plugins.P"


class Valid(Filter):
    reasons = ("No",)

    def filter(self, item, candidate):
        return None


class Sorter(QueueSort):
    def sort_key(self, item):
        return 0


class P(Valid):
    label_key: str
    limit: int = 1
    mode: Literal["soft", "hard"] = "soft"
    zones: tuple[str, ...] = ()

    def __post_init__(self):
        if self.limit < 1:
            raise ValueError("limit must be positive")


def plugin(*bases, **attributes):
    return type("P", bases or (Valid,), attributes)


def error_of(*classes, **settings):
    with pytest.raises(StartError) as caught:
        wired(*classes, **settings)
    return str(caught.value)


async def later(self, item, candidate):
    return None


@pytest.mark.parametrize(
    ("cls", "problem"),
    [
        pytest.param(plugin(object), "m:P must be a class that derives from one of Filter, Score", id="no base"),
        pytest.param(plugin(Score), "m:P must define score", id="no method"),
        pytest.param(plugin(Valid, ArrayFilter), "m:P must derive from either Filter or ArrayFilter", id="both forms"),
        pytest.param(plugin(filter=later), "m:P must not define filter as async", id="async"),
        pytest.param(plugin(reasons=()), "m:P must set reasons", id="no reasons"),
        pytest.param(plugin(reasons="No"), "m:P must set reasons", id="reasons are a string"),
        pytest.param(plugin(reasons=["not ok"]), "m:P must set reasons", id="reason with a space"),
        pytest.param(plugin(reasons=["No", "No"]), "m:P must set reasons", id="repeated reason"),
        pytest.param(plugin(reasons=[f"R{n}" for n in range(17)]), "m:P has 17 reasons; the limit is 16", id="many"),
        pytest.param(plugin(reasons=["ReservedForWaiting"]), "the reason ReservedForWaiting already", id="built-in"),
        pytest.param(plugin(kinds=["Job"]), "m:P must set kinds to a list of Pod or Run", id="unknown kind"),
        pytest.param(plugin(reads=["a"]), "P.reads must be a Reads", id="reads is a list"),
        pytest.param(plugin(__annotations__={"reasons": tuple}), "m:P must not annotate reasons", id="annotated"),
        pytest.param(plugin(__post_init__=lambda _: sys.exit(3)), "cannot create the plugin: SystemExit", id="exits"),
    ],
)
def test_a_wrong_declaration_stops_the_start(cls, problem):
    assert error_of(cls).startswith(f"{PATH}: {problem}")


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        pytest.param({}, ".labelKey: is required", id="missing"),
        pytest.param({"label_key": "a"}, ".label_key: unknown argument of P; did you mean labelKey", id="unknown"),
        pytest.param({"labelKey": 1}, ".labelKey: Expected `str`, got `int`", id="type"),
        pytest.param({"labelKey": "a", "limit": True}, ".limit: Expected `int`, got `bool`", id="bool"),
        pytest.param({"labelKey": "a", "mode": "x"}, ".mode: Invalid enum value 'x'", id="literal"),
        pytest.param({"labelKey": "a", "zones": "z"}, ".zones: Expected `array`, got `str`", id="list"),
        pytest.param({"labelKey": "a", "limit": 0}, ": limit must be positive", id="own check"),
    ],
)
def test_a_wrong_argument_is_named(arguments, problem):
    assert error_of(P, P={"arguments": arguments}).startswith(f"{PATH}.arguments{problem}")


def test_arguments_are_converted_and_listed_with_their_defaults():
    _, engines = wired(P, P={"arguments": {"labelKey": "a", "zones": ["z"]}})
    want = {"labelKey": "a", "limit": 1, "mode": "soft", "zones": ("z",)}
    assert engines["default"]["Pod"].profile.arguments["P"] == want


def test_a_plugin_runs_only_in_the_profiles_that_name_it_and_for_its_kinds():
    profiles = [{"name": "a", "plugins": {"P": {}}}, {"name": "b", "plugins": {"P": {"enabled": False}}}]
    _, engines = wired(plugin(kinds=["Run"]), config={"profiles": profiles})
    having = [(name, kind) for name, each in engines.items() for kind, engine in each.items() if engine.profile.custom]
    assert having == [("a", "Run")]
    assert engines["a"]["Run"].profile.filters[-1].NAME == "P"


def test_misplaced_settings_are_refused():
    assert "weight: plugin 'Valid' does not score" in error_of(Valid, Valid={"weight": 2})
    assert error_of(Sorter, plugin(Sorter)).startswith(f"{PATH}: Sorter already orders the queue")
    second = {"profiles": [{"name": "default"}, config_of(Sorter)["profiles"][0] | {"name": "b"}]}
    assert "only the first profile orders the queue; move it to default" in error_of(Sorter, config=second)


@pytest.mark.parametrize("fields", [{"item_labels": "team"}, {"item_labels": [1]}, {"item_name": ["a"]}], ids=str)
def test_reads_refuses_other_types(fields):
    with pytest.raises(TypeError, match=f"^{next(iter(fields))} must be"):
        Reads(**fields)


@pytest.mark.parametrize(
    ("named", "problem"),
    [
        pytest.param("Fine", "", id="plugins that no profile names are not imported"),
        pytest.param("Broken", "cannot import no_such_module:X: ModuleNotFoundError", id="import fails"),
        pytest.param("Twice", r"several packages have this plugin \(a:X, b:X\)", id="two packages"),
        pytest.param("Fien", "unknown plugin 'Fien'; did you mean Fine", id="typo"),
        pytest.param("Other", "unknown plugin 'Other'; known plugins: .*, Broken, Fine, Twice .to add a", id="absent"),
    ],
)
def test_entry_points(named, problem, tmp_path, monkeypatch):
    install(tmp_path, {"Fine": f"{__name__}:Valid", "Broken": "no_such_module:X", "Twice": "a:X"})
    install(tmp_path, {"Twice": "b:X"}, "other")
    monkeypatch.syspath_prepend(tmp_path)
    config = parse_config(f"profiles: [{{name: default, plugins: {{{named}: }}}}]")
    if problem:
        with pytest.raises(StartError, match=problem):
            build_kinds(Settings(cluster="-"), config)
    else:
        engines = engines_of(config, Kinds(build_kinds(Settings(cluster="-"), config)))
        assert list(engines["default"]["Pod"].profile.custom) == ["Fine"]


def test_the_public_module_needs_only_the_standard_library():
    script = (
        "import sys; before = set(sys.modules); import berth.plugins\n"
        "print({name.split('.')[0] for name in set(sys.modules) - before} - sys.stdlib_module_names)"
    )
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "{'berth'}\n"  # noqa: S603
