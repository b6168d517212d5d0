"""Text from a file stays text, in every output format of every verb."""

import asyncio
import json

import click
import pytest
from click.testing import CliRunner

from berth.cli import main
from berth.embedded import serving
from testkit.cli import NO_FILE
from testkit.history.objects import PRIORITY, TEAM, past_run

BAD = "x\x1b[2J\x9b2J\x07\u202e\r\nforged<script>"
RUNNING, WAITING, FITTING = (f"pod/{state}{BAD}" for state in ("running", "waiting", "fitting"))
FILE = ("-f", "new.json")
QUESTIONS = {
    "why": [(), (RUNNING,), (WAITING,), FILE],
    "get": [(what,) for what in ("pods", "nodes", "pending", "groups", "reservations")],
    "describe": [(RUNNING,), (WAITING,), (f"node/{BAD}",)],
    "simulate": [FILE, (*FILE, "--update", "--exit-code", "--strict"), ("--drain", BAD)],
    "explain": [(WAITING,), (FITTING,), (RUNNING, "--html")],
    "filter": [(WAITING,), (FITTING,)],
    "score": [(WAITING,), (FITTING,)],
    "preempt": [(WAITING, "--dry-run")],
    "plan": [(FITTING,), (FITTING, WAITING), (FITTING, "--dry-run")],
    "reserve": [(FITTING, BAD)],
    "bind": [(FITTING, BAD)],
    "release": [(BAD,)],
    "history": [(), ("--pods=1",), (f"run/late{BAD}",), ("--html",)],
    "top": [("--once",)],
    "watch": [("decisions", "--once")],
    "doctor": [()],
    "version": [()],
    "dump": [("-", "--no-redact")],
    "replay": [("dump.json",)],
    "workload": [("lint", "group.json")],
}
OWN_SOURCES = {"replay": (), "workload": (), "history": ("--cluster", "past.json")}
SERVERS_AND_SCRIPTS = {"ui", "demo", "completion"}


def thing(kind, name, **rest):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": {BAD: BAD}}, **rest}


def pod(name, status=None, **spec):
    containers = [{"name": BAD, "image": BAD, "resources": {"requests": {"cpu": "1"}}}]
    return thing("Pod", name + BAD, spec={"containers": containers, "schedulerName": "berth", **spec}, status=status)


def write_files(folder):
    trouble = {"status": "False", "reason": BAD, "message": BAD}
    crashing = [{"name": BAD, "state": {"waiting": trouble}}]
    size = {"allocatable": {"cpu": "4", "pods": "9", f"example.com/{BAD}": "1"}}
    cluster = [
        thing("Node", BAD, status=size),
        thing("Node", "tainted", status=size, spec={"taints": [{"key": BAD, "value": BAD, "effect": "NoSchedule"}]}),
        pod("running", {"phase": "Pending", "containerStatuses": crashing}, nodeName=BAD),
        pod("waiting", {"conditions": [{"type": "PodScheduled", **trouble}]}, nodeSelector={"disk": BAD}),
        pod("gated", schedulingGates=[{"name": BAD}]),
        pod("fitting"),
    ]
    new = [
        pod("new", priorityClassName=BAD),
        pod("other", nodeSelector={"disk": BAD}),
        thing(BAD, BAD, apiVersion="a.b/v1"),
    ]
    group = [thing("PodGroup", BAD, apiVersion="scheduling.k8s.io/v1beta1", spec={BAD: BAD})]
    labels = {TEAM: BAD, PRIORITY: BAD}
    past = [
        past_run(name + BAD, 0, start, start + 99, pod=BAD, labels=labels, namespace=BAD, runtime=BAD)
        for name, start in (("first", 0), ("late", 99))
    ]
    for name, objects in {"cluster": cluster, "new": new, "group": group, "past": past}.items():
        (folder / f"{name}.json").write_text("\n".join(map(json.dumps, objects)))


def formats_of(verb, words):
    command = main.get_command(click.Context(main), verb)
    if isinstance(command, click.Group):
        command = command.commands[words[0]]
    choices = [choice for option in command.params if "-o" in option.opts for choice in option.type.choices]
    return [("-o", choice) for choice in choices if "--html" not in words] or [()]


def run(*words):
    """With `color`, click strips no escape sequence, as on a terminal."""
    return CliRunner(env=NO_FILE | {"NO_COLOR": "1"}).invoke(main, words, color=True, catch_exceptions=False)


def test_no_verb_is_left_out():
    assert set(main.list_commands(click.Context(main))) == QUESTIONS.keys() | SERVERS_AND_SCRIPTS


@pytest.mark.costly
@pytest.mark.parametrize("verb", QUESTIONS)
async def test_every_verb_in_every_format(tmp_path, monkeypatch, verb):
    monkeypatch.chdir(tmp_path)
    write_files(tmp_path)
    if verb == "replay":
        await asyncio.to_thread(run, "dump", "dump.json", "--no-redact", "--cluster", "cluster.json")
    for words in QUESTIONS[verb]:
        for output in formats_of(verb, words):
            async with serving("cluster.json") as address:
                source = OWN_SOURCES.get(verb, ("--server", address))
                result = await asyncio.to_thread(run, verb, *words, *output, *source)
            assert result.exit_code in (0, 3) or result.stdout, (words, output, result.output)
            lines = result.output.split("\n")
            assert [line for line in lines if not line.isprintable() or line.startswith("forged")] == [], (
                words,
                output,
            )
            assert "--html" not in words or "<script>" not in result.output
