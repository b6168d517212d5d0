"""A built-in filter that tests one label needs only what is its own."""

import numpy as np

from berth_server.framework.engine import Engine
from berth_server.framework.extension_points import LabelFilter
from berth_server.framework.profile import build
from berth_server.kinds.run.plugins import PLUGINS
from testkit.builders import KINDS, run, runtime_pod
from testkit.harness import Harness, new_metrics


class SameTeam(LabelFilter):
    NAME = "SameTeam"
    REASONS = ("OtherTeam",)

    def prepare(self, item, _view):
        return item.labels.get("team")

    def class_key(self, item):
        return item.labels.get("team")

    def filter(self, prepared, view, rows):
        return np.array([pod.labels.get("team") != prepared for pod in view.pool.candidates()], np.uint8)[rows]


async def test_it_rejects_and_a_new_label_wakes_the_run():
    profile = build("default", (), (*PLUGINS, SameTeam))
    things = runtime_pod("p1"), run("r", labels={"team": "a"})
    harness = await Harness(*things, engine=Engine(profile), metrics=new_metrics(KINDS, profile)).start()
    await harness.drive()
    assert "1 OtherTeam" in harness.status("r")["message"]

    await harness.label("Pod", "p1", team="a")
    harness.pump()
    await harness.advance(2)
    await harness.drive()
    assert harness.status("r")["assignedPod"] == "p1"
