"""Builds a service whose first profile has custom plugins."""

import json
from types import SimpleNamespace
from unittest import mock

from prometheus_client import CollectorRegistry

from berth_server.app.components import build_kinds, engines_of, groups_of
from berth_server.app.metrics import build_metrics, observe_plugins
from berth_server.config.loading import parse_config
from berth_server.config.settings import Settings
from berth_server.framework.custom import loading
from berth_server.framework.kinds import Kinds
from testkit.harness import Harness


def installed(*classes):
    """Return a context in which each class has an entry point with its own name."""
    points = [SimpleNamespace(name=cls.__name__, value=f"m:{cls.__name__}", load=lambda c=cls: c) for cls in classes]
    return mock.patch.object(loading, "entry_points", return_value=points)


def config_of(*classes, **settings):
    """Return a configuration that names the classes. `settings` has the profile's entry for some of them."""
    return {"profiles": [{"name": "default", "plugins": {cls.__name__: {} for cls in classes} | settings}]}


def wired(*classes, config=None, **settings):
    """Return the kinds and the engines of a server with these plugins."""
    parsed, flags = parse_config(json.dumps(config or config_of(*classes, **settings))), Settings(cluster="-")
    with installed(*classes):
        kinds = Kinds(build_kinds(flags, parsed), groups_of(flags, parsed))
        return kinds, engines_of(parsed, kinds)


async def stage(classes, *objects, **settings):
    kinds, engines = wired(*classes, **settings)
    metrics = build_metrics(CollectorRegistry(), kinds, engines)
    harness = Harness(*objects, kinds=kinds, engines=engines["default"], metrics=metrics)
    observe_plugins(engines, metrics, harness.log)
    return await harness.start()


def add_metadata(thing, **fields):
    """Add labels or annotations to an object."""
    for name, values in fields.items():
        thing["metadata"][name] = (thing["metadata"].get(name) or {}) | values
    return thing


def pod_of(harness, name="a"):
    return harness.service.state.items[harness.service.state.item_uids["Pod", "ns", name]]


def decide(harness, name="a"):
    cycle = harness.service.reader.new_cycle(pod_of(harness, name))
    return harness.service.reader.engine("", "Pod").decide(cycle)
