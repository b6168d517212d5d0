"""Replays the recorded API server responses against real servers, to show what a newer release changed."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import pytest

from berth.workload import RELEASES
from berth_server.api.ports import KubeError
from testkit.cluster.api import admin
from testkit.cluster.binaries import RELEASE, marks_of, require
from testkit.cluster.corpus import Question, moved
from testkit.cluster.gates import workload_flags
from testkit.cluster.processes import Cluster
from testkit.workload.workload_corpus import CorpusCase, all_cases

pytestmark = pytest.mark.cluster


@dataclass(frozen=True)
class Server:
    """A Kubernetes release and its enabled feature gates."""

    release: str
    gates: frozenset[str]

    def __str__(self) -> str:
        every = RELEASES[self.release].all_gates
        opened = ["all", *sorted(self.gates - every)] if self.gates >= every else sorted(self.gates)
        return f"{self.release}-{'+'.join(opened) or 'none'}"


class AnyServer:
    """An API server that restarts on the same data whenever a test needs another release or other gates.

    A switch to an older release starts with empty data, because a cluster upgrade never goes that way.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._cluster: Cluster | None = None
        self._server: Server | None = None

    def run(self, server: Server) -> Cluster:
        """Return the cluster, running with that release and those gates."""
        flags, binaries = workload_flags(server.gates, server.release), require(server.release)
        if self._server is not None and age(self._server.release) > age(server.release):
            self.stop()
        if self._cluster is None:
            self._cluster = Cluster(binaries, Path(mkdtemp(dir=self._folder)), flags=flags)
            self._cluster.start()
        elif server != self._server:
            self._cluster.restart(flags, binaries)
        self._server = server
        return self._cluster

    def stop(self) -> None:
        """Stop the server. The next one starts with no data."""
        if self._cluster is not None:
            self._cluster.stop()
        self._cluster = self._server = None


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnyServer]:
    """A cluster for this module only, because its cases create global default PriorityClasses."""
    found = AnyServer(tmp_path_factory.mktemp("corpus"))
    try:
        yield found
    finally:
        found.stop()


def age(release: str) -> int:
    """Return the index of a release, oldest first."""
    return list(RELEASES).index(release)


def server_of(case: CorpusCase) -> Server:
    """Return the server that the request of a case is sent to."""
    return Server(case.kubernetes, frozenset(case.data.get("gates", RELEASES[case.kubernetes].all_gates)))


def old_server_of(case: CorpusCase) -> Server:
    """Return the server that stores the case's initial object."""
    gates = case.data.get("old_gates", case.data.get("gates", RELEASES[case.old_kubernetes].all_gates))
    return Server(case.old_kubernetes, frozenset(gates))


def by_server_and_file() -> list[Any]:
    """Return one test parameter per corpus file and server.

    They are sorted by release, and then with all gates first, so that each server is started once.
    """
    found: dict[tuple[Server, str], list[CorpusCase]] = {}
    for case in all_cases():
        found.setdefault((server_of(case), case.file), []).append(case)

    def place(item: tuple[tuple[Server, str], list[CorpusCase]]) -> tuple[int, int, bool]:
        (server, _), cases = item
        oldest = min(age(old_server_of(case).release) for case in cases)
        return oldest, age(server.release), server.gates != RELEASES[server.release].all_gates

    return [
        pytest.param(cases, id=f"{file}-{server}", marks=marks_of(server.release, *(c.old_kubernetes for c in cases)))
        for (server, file), cases in sorted(found.items(), key=place)
    ]


async def replayed(cases: list[CorpusCase], servers: AnyServer) -> list[str]:
    """Replay cases that share a server, and return the differences from the recorded responses."""
    server = server_of(cases[0])
    found: list[str] = []
    questions: dict[str, Question] = {}
    for old in {old_server_of(case) for case in cases} - {server}:
        async with admin(servers.run(old)) as api:
            for case in cases:
                with named(case, found):
                    if old_server_of(case) == old:
                        questions[case.id] = await Question.begun(case, api)
    async with admin(servers.run(server)) as api:
        for case in cases:
            with named(case, found):
                if old_server_of(case) == server:
                    questions[case.id] = await Question.begun(case, api)
                if case.id in questions:
                    found += moved(case, await questions[case.id].ask(api))
    return found


@contextmanager
def named(case: CorpusCase, found: list[str]) -> Iterator[None]:
    """Record an API error, such as one in a case's setup, and continue with the next case."""
    try:
        yield
    except KubeError as error:
        found.append(f"  {case.id} ({case.data['behaviour']})\n    could not be asked: {error}")


async def test_what_moved_is_named(servers: AnyServer) -> None:
    """Checks that the replay can detect a difference at all."""
    case = next(
        case for case in all_cases() if (case.data["id"], case.kubernetes) == ("priority-podgroup-default", RELEASE)
    )
    other = replace(case, data={**case.data, "code": 200, "stored": {"spec.priority": 51}})
    want_lines = (
        f"  {case.id} (PodGroup: a global default class: name, value and policy are filled in)\n"
        "    code: want 200, got 201\n"
        "    stored: want {'spec.priority': 51}, got {'spec.priority': 50}"
    )
    assert await replayed([other], servers) == [want_lines]


@pytest.mark.parametrize("cases", by_server_and_file())
async def test_the_server_still_answers_so(cases: list[CorpusCase], servers: AnyServer) -> None:
    """Compares the verdict, code, reason, each cause's field and reason, and the stored values."""
    found = await replayed(cases, servers)
    assert not found, "\n".join([f"{len(found)} of {len(cases)} verdicts moved:", *found])
