"""Plays a full GPU cluster with a backlog of unequal gangs, and judges it by counting GPUs in plain Python.

| name | what holds |
|---|---|
| ORDER | No job starts on a Node while an earlier job fits. |
| IDLE | No job waits where it fits, or for long where evictions would make it fit. |
| CAP | No Node has too few GPUs for its Pods, and no device is in two claims. |
| COST | A Pod that comes and goes on a CPU Node costs no gang an attempt, unless a preemption is under way. |
| WAKE | The sweeps find nothing. |

A Node with a place that is kept for another job counts as full.
"""

import json
from collections import Counter, defaultdict
from itertools import count
from random import Random

from berth_server.config.file import QueueConfig
from testkit.groups.group_objects import RACK
from testkit.groups.progress import after_binds
from testkit.groups.training import CONTROLLERS, GPUS_A_NODE, ZONE, TrainingJob, gpu_node, system_pods
from testkit.objects.devices import CLAIM, device_class, given_twice
from testkit.pods import node_json, pod_json
from testkit.victims.preempting import Preempting

NODES = {f"gpu{number:02}": {RACK: f"r{number // 4}", ZONE: f"z{number // 8}", "": ""} for number in range(16)}
WAITING = 25
TICK = 5
TICKS = 20
TICKS_TO_EVICT = 8
"""A gang that fails to preempt, because a victim is being bound, may back off for this long."""
FORMS = ("pod", "gang", "rack", "leader", "launcher", "racks")


async def play(seed) -> Counter:
    """Play one cluster, and count what has happened. The seed's last bits turn on claims, preemption and kept room."""
    world = World(Random(seed), claims=bool(seed & 1), preempts=bool(seed & 2), reserve_after=30 if seed & 4 else 300)
    await world.start()
    restart_at = world.rng.randrange(TICKS)
    try:
        for tick in range(TICKS):
            await world.tick()
            if tick == restart_at:
                world.harness = Preempting(after=world.harness, **world.settings)
                await world.start()
    finally:
        world.harness.kill()
    return world.counts


def fits(job, free):
    """Whether a job fits on these free GPUs. All sizes are powers of two, so the largest members can go first."""
    for nodes in _domains(free, job.tree_key):
        left = dict(nodes)
        if all(_take(members, left, job) for members in job.groups):
            return True
    return False


def _take(members, left, job):
    for nodes in _domains(left, job.key):
        for gpus in sorted(members, reverse=True):
            node = next((name for name in nodes if nodes[name] >= gpus), None)
            if node is None:
                break
            nodes[node] = -1 if job.rule in ("apart", "port") else nodes[node] - gpus
        else:
            left.update(nodes)
            return True
    return False


def _domains(free, key):
    domains = defaultdict(dict)
    for name, gpus in free.items():
        domains[NODES[name][key]][name] = gpus
    return domains.values()


class World:
    def __init__(self, rng, *, claims, preempts, reserve_after):
        self.rng = rng
        self.claims = claims
        self.settings = {"enabled": preempts, "evictions_per_minute": 10_000}
        self.config = QueueConfig(reserve_after=reserve_after)
        self.now = 0
        self.numbers = count()
        self.counts = Counter()
        self.violations = []
        self.jobs = {}
        self.waiting = []
        self.places = {}
        """The Node of each member, by its running job."""
        self.ticks_evictable = Counter()
        nodes = [each for name, at in NODES.items() for each in gpu_node(name, at[RACK], at[ZONE], claims=claims)]
        others = [node_json("cpu0"), node_json("cpu1"), *system_pods(["cpu0", "cpu1", *NODES]), device_class()]
        self.harness = Preempting(*nodes, *others, **self.settings)

    async def start(self):
        await self.harness.start()
        service = self.harness.service
        reserve = service.state.reserve
        reserve_group = service.reserve_group

        def judged_reserve(item, candidate_uid, *more, **options):
            if job := self.jobs.get(item.labels.get("job")):
                self.judge(job, item.name, candidate_uid.removeprefix("node/"))
            reserve(item, candidate_uid, *more, **options)

        def counted_reserve_group(request):
            self.counts["attempts of gangs"] += 1
            return reserve_group(request)

        service.state.reserve = judged_reserve
        service.reserve_group = counted_reserve_group
        await service.standing.check(self.config)

    async def tick(self):
        service = self.harness.service
        while len(self.waiting) < WAITING:
            self.submit(self.draw_job())
        await self.drive()
        for job in list(self.places):
            is_evicted = not job.gpus.keys().isdisjoint(self.harness.evicted)
            if is_evicted or self.rng.random() < 0.1:
                self.counts["evicted" if is_evicted else "ended"] += 1
                await self.end(job)
        await service.standing.check(self.config)
        await self.drive()
        await self.pass_a_pod()
        if self.now % 30 == 0:
            found = await service.recovery.sweeper.sweep() + await service.recovery.group_sweeper.sweep()
            assert not found, f"WAKE at {self.now}"
        self.now += TICK
        await self.harness.advance(TICK)
        await self.drive()
        self.check_rest()

    async def drive(self):
        await after_binds(self.harness)
        assert not self.violations, self.violations[0]

    # --- what holds -------------------------------------------------------------------------------------------------

    def judge(self, job, member, node):
        if job in self.waiting:
            self.waiting.remove(job)
            self.counts.update(["started", f"started: {job.name.partition('-')[2]}"])
            earlier = [each for each in self.waiting if (-each.priority, each.name) < (-job.priority, job.name)]
            for other in earlier:
                room = self.room_for(other)
                if not self.is_preempting(other) and room.get(node, 0) > 0 and fits(other, room):
                    self.violations.append(f"ORDER at {self.now}: {job} passes over {other}")
        self.places.setdefault(job, {})[member] = node
        if sum(other.gpus[name] for other, name, on in self.members() if on == node) > GPUS_A_NODE:
            self.violations.append(f"CAP at {self.now}: {member} on {node}")

    def check_rest(self):
        twice = given_twice(json.loads(bytes(each)) for each in self.harness.api.sources(CLAIM, "ns"))
        assert not twice, f"CAP at {self.now}: {twice}"
        self.counts["ticks with kept room"] += bool(self.harness.service.state.kept_places.standings)
        for job in self.waiting:
            is_resting = self.harness.service.queue.waits_for_event(job.uid)
            could_start = not self.is_preempting(job) and fits(job, self.room_for(job, evicts=self.settings["enabled"]))
            self.ticks_evictable[job] = self.ticks_evictable[job] + 1 if could_start else 0
            assert self.ticks_evictable[job] <= TICKS_TO_EVICT, f"IDLE at {self.now}: {job} could start"
            assert not (is_resting and fits(job, self.room_for(job))), f"IDLE at {self.now}: {job} fits"

    async def pass_a_pod(self):
        attempts = self.counts["attempts of gangs"]
        is_quiet = not any(map(self.is_preempting, self.waiting))
        self.counts["quiet passes"] += is_quiet
        for name in ("first", "second"):
            self.harness.put(pod_json(name, uid=f"{name}{self.now}", cpu="10m"))
            await self.drive()
            assert self.harness.get(name)["spec"].get("nodeName"), f"IDLE at {self.now}: a Pod without GPUs"
            await self.harness.delete("Pod", name)
            await self.drive()
        wasted = self.counts["attempts of gangs"] - attempts
        assert not (is_quiet and wasted), f"COST at {self.now}: {wasted} attempts"

    def room_for(self, job, *, evicts=False):
        free = dict.fromkeys(NODES, GPUS_A_NODE)
        closed = {
            uid.removeprefix("node/") for member, uid in self.kept() if member.removeprefix("ns/") not in job.gpus
        }
        for other, member, node in self.members():
            if node in free and not (evicts and other.priority < job.priority):
                free[node] -= other.gpus[member]
                closed |= {node} if job.rule == other.rule == "port" else set()
        return {node: gpus for node, gpus in free.items() if node not in closed}

    def members(self):
        return [(job, member, node) for job, places in self.places.items() for member, node in places.items()]

    def kept(self):
        kept_places = self.harness.service.state.kept_places
        nominated = [
            (uid, name) for uid in kept_places.nominees() for *_, name in kept_places.candidates_kept_for({uid})
        ]
        return [*nominated, *(pair for standing in kept_places.standings for pair in standing.assignments)]

    def is_preempting(self, job):
        return any(self.harness.service.state.kept_places.is_nominee(f"ns/{member}") for member in job.gpus)

    # --- jobs -------------------------------------------------------------------------------------------------------

    def draw_job(self):
        rng = self.rng
        number = next(self.numbers)
        form = rng.choice(FORMS)
        gpus = rng.choice((1, 2, 4, 8))
        workers = [gpus] * rng.randint(2, 4 if "rack" in form else 8)
        shape = {
            "pod": {"groups": [[gpus]]},
            "gang": {"groups": [workers], "rule": rng.choice(("", "apart", "spread", "port"))},
            "rack": {"groups": [workers], "key": RACK, "rule": rng.choice(("", "apart"))},
            "leader": {"groups": [[8, *workers]]},
            "launcher": {"groups": [[0], workers], "tree_key": ZONE},
            "racks": {"groups": [workers, workers], "key": RACK},
        }[form]
        return TrainingJob(
            f"j{number:04}-{form}",
            priority=rng.choices((0, 100, 1000), (6, 3, 1))[0],
            claims=self.claims,
            controller=rng.choice(CONTROLLERS),
            extra_memory=rng.choice((0, number)),
            age=60 - number,  # a new leader knows the order only by the second
            **shape,
        )

    def submit(self, job):
        self.jobs[job.name] = job
        self.waiting.append(job)
        self.harness.api.load(job.objects())

    async def end(self, job):
        """The members end one by one, and each claim goes after its Pod."""
        for thing in reversed(job.objects()):
            name = thing["metadata"]["name"]
            await self.harness.delete(thing["kind"], name)
            if name in job.gpus and thing["kind"] == (CLAIM if self.claims and job.gpus[name] else "Pod"):
                del self.places[job][name]
            if self.rng.random() < 0.3:
                await self.drive()
        del self.places[job]
