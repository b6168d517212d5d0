"""Every amount, count and "no Node" in a headline is true of a random cluster, by this file's own arithmetic.

A headline that no rule here can read fails, so a new wording needs a new rule. HEADLINE_SEEDS=1000:3000 tries other
clusters.
"""

import os
import random
import re
from dataclasses import dataclass, field, replace

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import ExistingItem
from testkit.builders import ago, node_for_runs, run, runtime_pod
from testkit.groups.calls import asked
from testkit.groups.group_objects import RACK, member_pod, member_run, pod_group, stage
from testkit.groups.training import HOST, REQUIRED
from testkit.pods import node_json, pod_json

SEEDS = range(*map(int, os.environ.get("HEADLINE_SEEDS", "0:25").split(":")))
GPU = "nvidia.com/gpu"
AMOUNT = r"(\d+)(?:Gi)?"
OURS = {"app": "it"}
TAINTS = {"tainted": "team", "dead": "node.kubernetes.io/unreachable"}


@dataclass
class Node:
    """A Node, or a Runtime Pod. `state` is "", "tainted", "cordoned" or "dead"."""

    name: str
    size: dict
    free: dict
    rack: str
    state: str = ""
    has_rival: bool = False
    """Whether a Pod there has the host port, or the labels that the work avoids or spreads over."""


@dataclass
class Work:
    """`rule` is "", "port", "apart" or "spread". Each allows one member on a Node, and none beside a rival."""

    asks: dict
    members: int = 1
    rack: str = ""
    rule: str = ""
    launcher: dict = field(default_factory=dict)
    """The requests of a further member, which is tried first."""

    def selects(self, node):
        return self.rack in ("", node.rack)

    def allows(self, node):
        return self.selects(node) and not node.state and not (self.rule and node.has_rival)

    def pieces(self, amounts, resources=()):
        return min(amounts[resource] // self.asks[resource] for resource in resources or self.asks)

    def places(self, node):
        return min(self.pieces(node.free), 1 if self.rule else 99) if self.allows(node) else 0


def draw_cluster(draw, *, of_runs):
    nodes = []
    for number in range(draw.randint(1, 6)):
        size = {"cpu": draw.choice((4, 8, 16)), "memory": draw.choice((16, 64)), GPU: draw.choice((0, 4, 4))}
        slots = {"pods": draw.choice([110] * 6 + [1, 2])}
        if of_runs:
            size, slots = {"disks": draw.choice((4, 8, 16)), "gpu": 4}, {"runs": draw.choice((1, 2, 3, 9))}
        free = {resource: draw.choice((0, most, draw.randint(0, most))) for resource, most in size.items()}
        free |= {resource: most - 1 for resource, most in slots.items()}
        state = "" if of_runs else draw.choice([""] * 8 + ["tainted", "cordoned", "dead"])
        nodes.append(Node(f"n{number}", size | slots, free, draw.choice("aab"), state, draw.random() < 0.3))
    if of_runs:
        return nodes, Work({"disks": draw.choice((1, 2, 4)), "gpu": draw.choice((1, 2)), "runs": 1})
    asks = {"cpu": draw.choice((1, 2, 4, 6)), "memory": draw.choice((1, 8, 32)), "pods": 1}
    asks |= draw.choice(({}, {}, {GPU: 1}, {GPU: 2}, {GPU: 4}))
    return nodes, Work(asks, rack=draw.choice(("", "", "a")), rule=draw.choice(("", "", "", "port", "apart", "spread")))


def draw_misfit(seed, *, is_gang, of_runs=False, by_rack=False):
    draw = random.Random(seed)
    while True:
        nodes, work = draw_cluster(draw, of_runs=of_runs)
        work.members = draw.randint(2, 5) if is_gang else 1
        domains = [[node for node in nodes if node.rack == rack] for rack in "ab"] if by_rack else [nodes]
        if all(sum(map(work.places, domain)) < work.members for domain in domains):
            return nodes, work


def quantities(amounts):
    return {name: f"{amount}Gi" if name == "memory" else str(amount) for name, amount in amounts.items() if amount}


def pod(build, name, amounts, rule="", **more):
    requests = quantities({resource: amount for resource, amount in amounts.items() if resource != "pods"})
    container = {"name": "main", "resources": {"requests": requests}}
    term = {"labelSelector": {"matchLabels": OURS}, "topologyKey": HOST}
    if rule == "port":
        container["ports"] = [{"containerPort": 80, "hostPort": 80}]
    elif rule == "apart" and "on" not in more:
        more["affinity"] = {"podAntiAffinity": {REQUIRED: [term]}}
    elif rule == "spread" and "on" not in more:
        # With fewer domains than minDomains, the skew is counted from 0.
        spread = {"maxSkew": 1, "minDomains": 99, "whenUnsatisfiable": "DoNotSchedule"}
        more["topologySpreadConstraints"] = [term | spread]
    return build(name, containers=[container], labels=OURS if rule else None, **more)


def in_use(node):
    return {resource: node.size[resource] - node.free[resource] for resource in node.size}


def pod_objects(nodes, work, build):
    for node in nodes:
        taints = [{"key": TAINTS[node.state], "effect": "NoSchedule"}] if node.state in TAINTS else []
        made = node_json(node.name, labels={RACK: node.rack}, taints=taints, unschedulable=node.state == "cordoned")
        yield made | {"status": {"allocatable": quantities(node.size)}}
        yield pod(pod_json, f"on-{node.name}", in_use(node), work.rule if node.has_rival else "", on=node.name)
    where = {"nodeSelector": {RACK: work.rack}} if work.rack else {}
    for number in range(work.members):
        yield pod(build, f"it-{number}", work.asks, work.rule, **where)
    if work.launcher:
        launcher = pod(build, "a-launcher", work.launcher)
        launcher["metadata"]["creationTimestamp"] = ago(600)
        yield launcher


def run_objects(nodes, work, build):
    for node in nodes:
        host = runtime_pod(node.name, capacity=node.size, node=node.name)
        yield from (host, node_for_runs(node.name, labels={RACK: node.rack}))
        yield run(f"on-{node.name}", on=host, requests=quantities(in_use(node)))
    for number in range(work.members):
        yield build(f"it-{number}", requests=quantities(work.asks))


def blocked_by(text, work):
    """Return the test for a Node of which a text says that something other than capacity rules it out."""
    tests = {
        "cordoned": lambda node: node.state == "cordoned",
        "taint|unhealthy": lambda node: node.state in TAINTS,
        "selector": lambda node: not work.selects(node),
        "host ?[pP]ort|anti-affinity|topology spread": lambda node: work.rule and (node.has_rival or work.places(node)),
    }
    (test,) = (test for words, test in tests.items() if re.search(words, text))
    return test


def check_dead_nodes(said, nodes, work):
    named = re.findall(r"\bn\d\b", said)
    dead = [node for node in nodes if node.name in named and node.state == "dead"]
    assert len(dead) == len(named) == 1
    assert work.places(replace(dead[0], state=""))


def check_pod(said, nodes, work):
    if " down, and " in said:
        check_dead_nodes(said, nodes, work)
        return
    found = re.search(
        r"the (?:only Node|(\d+) Nodes)( with enough [\w./]+| with GPUs| that it selects| left for it)?", said
    )
    if not found:
        assert RACK in said or "node selector" in said
        assert not any(map(work.selects, nodes))
        return

    count, trait, claim = int(found[1] or 1), (found[2] or "").strip(), said.replace(found[0], "NODES")
    traits = {"with GPUs": lambda node: node.size[GPU], "that it selects": work.selects}
    if trait.startswith("with enough"):
        traits[trait] = lambda node: work.pieces(node.size, [trait.split()[-1]])
    meant = list(filter(traits.get(trait), nodes))
    if trait == "left for it" or "spread allows" in claim:
        # These words name no set, but it has at least every Node that only lacks free capacity.
        certain = [node for node in nodes if work.allows(node) and work.pieces(node.size)]
    else:
        certain = meant
        assert len(meant) == count

    named = [resource for resource in work.asks if resource in claim]
    for amount, resource in re.findall(rf"{AMOUNT} (cpu|memory|{GPU})", claim):
        assert int(amount) == work.asks[resource]
    if "lacks something" in claim:
        for resource, lacking in re.findall(r"(\S+) on (\d+)", claim):
            assert sum(not work.pieces(node.free, [resource]) for node in certain) == int(lacking)
    claims = {
        "more than is free|lacks something": lambda node: not work.pieces(node.free, named),
        "even when empty": lambda node: not work.pieces(node.size, named),
        "not have": lambda node: not node.size[named[0]],
        "limit on the number of Pods": lambda node: not node.free["pods"],
    }
    is_so = next((test for words, test in claims.items() if re.search(words, claim)), None) or blocked_by(claim, work)
    assert all(map(is_so, certain))
    assert sum(bool(is_so(node)) for node in meant) >= count


def check_gang(said, nodes, work):
    rack, lacking, clauses = re.fullmatch(r"(?:rack (\w) )?lacks (\d+) members?: (.*)", said).groups()
    nodes = [node for node in nodes if rack in (None, node.rack)]
    assert int(lacking) == work.members - sum(map(work.places, nodes))

    # The filters test capacity before anti-affinity and spreading, so a full Node with a rival counts as full.
    def is_usable(node):
        is_full = work.rule != "port" and not work.pieces(node.free)
        return work.allows(replace(node, has_rival=node.has_rival and not is_full))

    usable = [node.free for node in nodes if is_usable(node)]
    for clause in re.split(r"; |, and ", clauses):
        if found := re.fullmatch(rf"needs {AMOUNT} (\S+), has {AMOUNT} free", clause):
            needs, resource, free = found.groups()
            assert int(needs) == work.members * work.asks[resource] > int(free) == sum(of[resource] for of in usable)
        elif found := re.fullmatch(rf"has {AMOUNT} (\S+) free, but not in pieces of {AMOUNT}", clause):
            free, resource, piece = found.groups()
            assert (int(free), int(piece)) == (sum(of[resource] for of in usable), work.asks[resource])
            assert sum(work.pieces(of, [resource]) for of in usable) < work.members <= int(free) // int(piece)
        elif found := re.fullmatch(r"has enough (.+ and .+) free, but not on the same (?:Nodes|Runtime Pods)", clause):
            resources = found[1].split(" and ")
            assert all(sum(work.pieces(of, [each]) for of in usable) >= work.members for each in resources)
            assert sum(work.pieces(of, resources) for of in usable) < work.members
        elif found := re.fullmatch(r"(\d+) (?:is|are) too full", clause):
            assert int(found[1]) <= sum(work.pieces(node.free) <= work.places(node) for node in nodes)
        else:
            count, predicate = re.fullmatch(r"(\d+) (?:other )?Nodes? (.*)", clause).groups()
            assert int(count) <= sum(bool(is_so) for is_so in map(blocked_by(predicate, work), nodes))


async def nearest_miss_of(*objects):
    return (await asked(await stage(*objects))).root.nearest_miss


@pytest.mark.parametrize("seed", SEEDS)
async def test_a_pod(seed):
    nodes, work = draw_misfit(seed, is_gang=False)
    harness = await stage(*pod_objects(nodes, work, pod_json))
    answer = await harness.inspector.explain(ExplainRequest(ExistingItem("Pod", "ns", "it-0")))
    check_pod(answer.cause.message, nodes, work)


@pytest.mark.parametrize("seed", SEEDS)
async def test_a_run(seed):
    nodes, work = draw_misfit(seed, is_gang=False, of_runs=True)
    harness = await stage(*run_objects(nodes, work, run))
    answer = await harness.inspector.explain(ExplainRequest(ExistingItem("Run", "ns", "it-0")))
    assert answer.message.endswith(f"fits on 0 of {len(nodes)} runtime pods: {len(nodes)} InsufficientCapacity.")
    (reason,) = answer.plan.diagnosis.reasons
    (free,) = (node.free for node in nodes if node.name == reason.nearest.name)
    want = {(resource, needs, free[resource]) for resource, needs in work.asks.items() if needs > free[resource]}
    assert {(lack.resource, lack.needs, lack.free) for lack in reason.lacks} == want


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("by_rack", [False, True], ids=["anywhere", "in one rack"])
@pytest.mark.parametrize("of_runs", [False, True], ids=["Pods", "Runs"])
async def test_a_gang(of_runs, by_rack, seed):
    nodes, work = draw_misfit(seed, is_gang=True, of_runs=of_runs, by_rack=by_rack)
    objects = run_objects(nodes, work, member_run) if of_runs else pod_objects(nodes, work, member_pod)
    miss = await nearest_miss_of(*objects, pod_group(minimum=work.members, key=RACK if by_rack else ""))
    check_gang(miss.message, nodes, work)


@pytest.mark.parametrize("seed", SEEDS)
async def test_a_gang_whose_launcher_runs_where_its_workers_cannot(seed):
    nodes, work = draw_misfit(seed, is_gang=True)
    # Only the launcher fits on the further Node, and it fits nowhere else.
    work = replace(work, rack="a", launcher={"cpu": 17, "memory": 1})
    size = {"cpu": 32, "memory": 64, GPU: 0, "pods": 110}
    nodes.append(Node("large", size, size, rack="b"))
    miss = await nearest_miss_of(*pod_objects(nodes, work, member_pod), pod_group(minimum=work.members + 1))
    check_gang(miss.message, nodes, work)
