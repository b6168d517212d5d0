"""Compares the cached answers of custom plugins with direct calls on the objects' JSON, under random changes.

The plugins hash all that they declare, so any stale value changes their answers. They raise an exception on a candidate
that a built-in filter rejects.
"""

import json
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from zlib import crc32

import numpy as np
import pytest

from berth.plugins import ArrayFilter, ArrayScore, Filter, Reads, Score
from berth_server.framework.custom import answers
from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm import evaluation
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.tree import Leaf
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial
from testkit import builders
from testkit.plugins.staging import add_metadata, wired
from testkit.pods import node_json, pod_json
from testkit.sampling import sampled
from testkit.seeds import base_seed

REASONS = ("First", "Second")
WEIGHT = 3
RESOURCE = {"Pod": "cpu", "Run": "runs"}
MAPPINGS = ("labels", "annotations", "capacity", "used")
_BY_RACK = {"topologyKey": "rack", "maxSkew": 1, "labelSelector": {"matchLabels": {"a": "x"}}}
RULES = (
    {},
    {},
    {},
    {"topologySpreadConstraints": [_BY_RACK | {"whenUnsatisfiable": "DoNotSchedule"}]},
    {"topologySpreadConstraints": [_BY_RACK | {"whenUnsatisfiable": "ScheduleAnyway"}]},
)
"""Spread constraints make the class cache run a filter or a score for each Pod."""


def random_reads(rng, resource):
    choices = {
        "item_name": True,
        "item_labels": ["a"],
        "item_annotations": ["b"],
        "item_requests": [resource, "absent"],
        "candidate_name": True,
        "candidate_annotations": ["d"],
        "candidate_capacity": [resource, "absent"],
        "candidate_used": [resource, "absent"],
    }
    labels = ["closed", "c"] if rng.random() < 0.5 else ["closed"]
    return Reads(candidate_labels=labels, **{key: value for key, value in choices.items() if rng.random() < 0.45})


def digest(reads, item, candidate):
    """Hash the declared values."""
    assert "closed" not in candidate.labels, "a built-in filter rejects this candidate"
    if reads.item_requests and reads.candidate_capacity and reads.candidate_used:
        assert all(candidate.used[key] + item.requests[key] <= candidate.capacity[key] for key in reads.item_requests)
    values = [reads.item_name and item.name, reads.candidate_name and candidate.name]
    for subject, view in (("item", item), ("candidate", candidate)):
        for name in (*MAPPINGS, "requests"):
            values += [getattr(view, name).get(key) for key in getattr(reads, f"{subject}_{name}", ())]
    return crc32(repr(values).encode())


def reason_of(reads, item, candidate):
    return (*REASONS, None, None, None, None, None)[digest(reads, item, candidate) % 7]


def score_of(reads, item, candidate):
    return digest(reads, item, candidate) % 101


def each_of(reads, candidates):
    for at in range(len(candidates)):
        found = {}
        for name in MAPPINGS:
            values = {key: getattr(candidates, name)[key].item(at) for key in getattr(reads, f"candidate_{name}")}
            found[name] = {key: value for key, value in values.items() if value is not None}
        yield SimpleNamespace(name=reads.candidate_name and candidates.name[at], **found)


def plugins_of(filter_reads, score_reads, *, arrays):
    class Picky(Filter):
        reasons, reads = REASONS, filter_reads

        def filter(self, item, candidate):
            return reason_of(self.reads, item, candidate)

    class Fond(Score):
        reads = score_reads

        def score(self, item, candidate):
            return score_of(self.reads, item, candidate)

    class ArrayPicky(ArrayFilter):
        reasons, reads = REASONS, filter_reads

        def filter(self, item, candidates):
            found = np.array([reason_of(self.reads, item, each) for each in each_of(self.reads, candidates)], object)
            return {reason: found == reason for reason in REASONS}

    class ArrayFond(ArrayScore):
        reads = score_reads

        def score(self, item, candidates):
            return np.array([score_of(self.reads, item, each) for each in each_of(self.reads, candidates)])

    return (ArrayPicky, ArrayFond) if arrays else (Picky, Fond)


class World:
    """A cluster of one kind that changes at random, with its objects' JSON beside the state."""

    def __init__(self, rng, kind, *, arrays):
        self.rng, self.kind, self.resource = rng, kind, RESOURCE[kind]
        self.filter_reads, self.score_reads = random_reads(rng, self.resource), random_reads(rng, self.resource)
        picky, fond = plugins_of(self.filter_reads, self.score_reads, arrays=arrays)
        self.scores = rng.random() < 0.7
        chosen = (picky, fond) if self.scores else (picky,)
        self.kinds, engines = wired(*chosen, **({fond.__name__: {"weight": WEIGHT}} if self.scores else {}))
        self.engine, self.built_in = engines["default"][kind], wired()[1]["default"][kind].profile
        self.state, self.candidates, self.capacity, self.placed, self.count = ClusterState(builders.NOW), {}, {}, {}, 0
        for number in range(10):
            self.put_candidate(f"n{number}")

    def translated(self, raw):
        resource = self.kinds.decoder.decode(raw["kind"], json.dumps(raw).encode())
        return self.kinds[self.kind].decoding.translate(resource, monotonic=0.0, before=None)

    def some(self, key):
        return {key: self.rng.choice(("", "x", "y"))} if self.rng.random() < 0.7 else {}

    def put_candidate(self, name, change=None):
        """Add a candidate, or change exactly one thing about it."""
        rng, old = self.rng, self.candidates.get(name)
        size = self.capacity[name] if old and change != "capacity" else rng.choice((2, 3, 5))
        closed = "closed" in old["metadata"]["labels"] if old else rng.random() < 0.2
        if self.kind == "Pod":
            raw = node_json(name, cpu=str(size), unschedulable=closed)
        else:
            raw = builders.runtime_pod(name, capacity={"runs": size}, ready=str(not closed))
        for field, key in (("labels", "c"), ("annotations", "d")):
            kept = {} if old is None else {k: v for k, v in old["metadata"][field].items() if k == key}
            add_metadata(raw, **{field: kept if old and change != field else self.some(key)})
        self.candidates[name], self.capacity[name] = raw, size
        add_metadata(raw, labels={"rack": f"r{int(name[1:]) % 3}"} | ({"closed": ""} if closed else {}))
        self.state.put_candidate(self.translated(raw), monotonic=0.0, wall=builders.NOW)

    def new_item(self, name="", on=""):
        self.count += 1
        name = name or f"i{self.count}"
        if self.kind == "Pod":
            rules = {} if on else self.rng.choice(RULES)
            raw = pod_json(name, on=on, cpu=self.rng.choice(("1", "1", "2")), **rules)
        else:
            raw = builders.run(name, on=self.candidates[on] if on else None)
        add_metadata(raw, labels=self.some("a"), annotations=self.some("b"))
        return raw, self.translated(raw)

    def change(self):
        rng, dice = self.rng, self.rng.random()
        name = rng.choice(sorted(self.candidates))
        if dice < 0.2:
            self.put_candidate(name, rng.choice(("labels", "annotations", "capacity")))
        elif dice < 0.23:
            self.put_candidate(f"n{10 + self.count}")
        elif dice < 0.26 and len(self.candidates) > 5:
            self.state.remove_candidate(self.candidates.pop(name)["metadata"]["uid"])
        elif dice < 0.65 or not self.placed:
            _, item = self.new_item(on=name)
            self.placed[item.uid] = name, item
            self.state.put_item(item)
        else:
            self.state.remove_item(self.placed.pop(rng.choice(sorted(self.placed)))[1].uid)

    def expected(self, raw, item, view, tried=()):
        """Return each row's reason (None if feasible) and the best row. `tried` has a trial's (candidate, item)."""
        plain = Cycle(self.built_in, item, view)
        reasons = [self.built_in.reasons[code - 1][1] if code else None for code in plain.filter().tolist()]
        shown = self._view(raw, requests={"absent": 0, self.resource: dict(item.requests)[self.resource]})
        points = {}
        for row, name in enumerate(view.columns.names):
            there = (dict(each.requests)[self.resource] for on, each in (*self.placed.values(), *tried) if on == name)
            capacity = {"absent": 0, self.resource: self.capacity[name] * (1000 if self.kind == "Pod" else 1)}
            candidate = self._view(
                self.candidates[name], capacity=capacity, used={"absent": 0, self.resource: sum(there)}
            )
            reasons[row] = reasons[row] or reason_of(self.filter_reads, shown, candidate)
            if reasons[row] is None:
                points[row] = WEIGHT * score_of(self.score_reads, shown, candidate) if self.scores else 0
        ranked = plain.score(np.array(list(points), np.intp))
        return reasons, replace(ranked, total=ranked.total + np.array(list(points.values()), np.int64)).best()

    def check(self, raw, item, view, tried=()):
        reasons, best = self.expected(raw, item, view, tried)
        names = [None, *(reason for _, reason in self.engine.profile.reasons)]
        choice = self.engine.decide(self.engine.cycle(item, view))
        assert choice.row == best
        assert {names[code]: count for code, count in enumerate(choice.counts) if count} == {
            reason: reasons.count(reason) for reason in reasons
        }
        if self.rng.random() < 0.3:
            cycle = self.engine.cycle(item, view)
            assert [names[code] for code in cycle.filter().tolist()] == reasons
            assert [names[cycle.filter_one(row)] for row in range(len(reasons))] == reasons
            assert [names[next(iter(cycle.filter_all(row)), 0)] for row in range(len(reasons))] == reasons
        return best

    @staticmethod
    def _view(raw, **amounts):
        metadata = raw["metadata"]
        return SimpleNamespace(
            name=metadata["name"], labels=metadata["labels"], annotations=metadata["annotations"], **amounts
        )


def worlds(test):
    for mark in (
        pytest.mark.parametrize("kind", RESOURCE),
        pytest.mark.parametrize("arrays", [pytest.param(False, id="simple"), pytest.param(True, id="arrays")]),
        pytest.mark.parametrize("batch", sampled(range(4))),
    ):
        test = mark(test)
    return test


@pytest.mark.costly
@worlds
def test_cached_answers_equal_direct_calls(kind, arrays, batch, monkeypatch):
    chosen = 0
    for number in range(4):
        rng = Random(f"{base_seed()} {kind} {arrays} {batch} {number}")
        monkeypatch.setattr(answers, "MAX_TABLES", rng.choice((1, 64)))
        monkeypatch.setattr(answers, "MAX_MEMO", rng.choice((5, 1000)))
        world = World(rng, kind, arrays=arrays)
        asked = [world.new_item(f"asked-{each}") for each in range(3)]
        for _ in range(40):
            for _ in range(rng.choice((0, 1, 1, 1, 3, 20))):
                world.change()
            if rng.random() < 0.15:
                asked[0] = world.new_item("asked-0")
            raw, item = rng.choice(asked)
            chosen += world.check(raw, item, world.state.view(item)) >= 0
            trial, tried = Trial(world.state), []
            for raw, item in asked if rng.random() < 0.2 else ():
                view = trial.view(item)
                if (row := world.check(raw, item, view, tried)) >= 0:
                    tried.append((view.columns.names[row], item))
                    trial.place(item, view.columns.uids[row])
    assert chosen > 40


@pytest.mark.costly
@worlds
async def test_a_gang_is_placed_as_direct_calls_place_its_members(kind, arrays, batch):
    """The fast paths of groups treat members as identical only if the plugins do, and never assume monotonic use."""
    fitted = 0
    for number in range(12):
        rng = Random(f"{base_seed()} gang {kind} {arrays} {batch} {number}")
        world = World(rng, kind, arrays=arrays)
        for _ in range(rng.randrange(10)):
            world.change()
        members = [world.new_item() for _ in range(rng.choice((3, 12)))]
        if rng.random() < 0.5:
            # These differ only in their names.
            model = members[0][0]
            copies = [model | {"metadata": model["metadata"] | {"name": f"m{n}", "uid": f"m{n}"}} for n in range(12)]
            members = [(raw, world.translated(raw)) for raw in copies]
        trial, tried = Trial(world.state), []
        for raw, item in members:
            view = trial.view(item)
            if (row := world.expected(raw, item, view, tried)[1]) >= 0:
                tried.append((view.columns.names[row], item))
                trial.place(item, view.columns.uids[row])
        context = PlacementContext(world.state, {kind: world.engine}, world.kinds, Trial(world.state))
        outcome = await evaluation.evaluate(context, Leaf("g", 1, tuple(item for _, item in members)), search=False)
        assert [(world.state.candidates[each.candidate].name, each.item) for each in outcome.placed] == tried
        assert outcome.found == len(tried)
        fitted += len(tried)
    assert fitted > 20
