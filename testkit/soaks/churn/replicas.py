"""Keeps two replicas of berth-server running, as a Deployment does, and checks their logs.

They talk to the API server directly: on a busy machine a proxy in this process would deliver writes after the fence.
A busy machine can also cost a leader its Lease at any time, so nothing here assumes which replica leads.
"""

import asyncio
import json
import queue
import signal
from contextlib import suppress
from pathlib import Path
from typing import Final

from testkit.cluster.processes import Cluster
from testkit.cluster.tcp_proxy import TcpProxy
from testkit.e2e.process import ANY_PORT, Process

USER: Final = "reader"
"""The replicas' user. It has every right, and nobody else uses it, so a webhook can pick their requests."""
CONFIG: Final = {
    "kinds": {"run": {"mode": "off"}, "pod": {"mode": "schedule", "allocateDevices": True}},
    "groups": {"podGroup": "v1beta1"},
    "preemption": {"enabled": True},
    # The checker takes kept capacity for free, so a standing reservation must be given up within its patience.
    "queue": {"reserveAfter": "3s", "giveUpAfter": "10s"},
}


class Replica:
    """One life of a replica. `messages` are those that it has logged so far."""

    def __init__(self, flags: tuple[str, ...], log: Path) -> None:
        self.process = Process(*flags)
        self.port = 0
        self.log = log
        self.messages: set[str] = set()
        self.has_ended = False
        self.was_killed = False

    def read(self) -> None:
        """Read the new lines of the log."""
        with suppress(queue.Empty):
            while not self.has_ended:
                line = self.process.line(deadline=0)
                self.has_ended = line is None
                if line and line.startswith("{") and line.endswith("\n"):
                    self._note(json.loads(line))

    def _note(self, entry: dict) -> None:
        self.messages.add(entry["msg"])
        if entry["msg"] == "serving":
            self.port = int(entry["listen"][0].rpartition(":")[2])

    def kill(self) -> None:
        self.was_killed = True
        self.process.signal(signal.SIGKILL)

    def close(self) -> list[str]:
        """End the process, save its log, and return what is wrong with it."""
        self.read()
        expected = not self.has_ended or self.was_killed or "lost leadership: exiting" in self.messages
        entries = [*self.process.said, self.process.stderr()]
        self.process.close()
        self.log.write_text("\n".join(entries))
        problems = [f"{self.log.name} has a traceback: {entry}" for entry in entries if "Traceback" in entry]
        if not expected:
            problems.append(f"{self.log.name}: the replica ended by itself with code {self.process.popen.returncode}")
        return problems


class Replicas:
    """`problems` holds the tracebacks and unexpected exits of the replicas that have ended."""

    def __init__(self, cluster: Cluster, settings: dict, tls_flags: tuple[str, ...]) -> None:
        config = cluster.folder / "berth.json"
        config.write_text(json.dumps(settings))
        self._folder = cluster.folder
        self._flags = (
            *("--cluster", "kubernetes", "--kubeconfig", str(cluster.kubeconfig(USER)), "--config", str(config)),
            *("--listen", ANY_PORT, "--metrics-listen", "off", "--log-format", "json"),
            *tls_flags,
        )
        self.service = TcpProxy(self._serving_port)
        """Stands in for a Service. With unix sockets, a caller's identity would depend on which replica leads."""
        self.started = 0
        self.running: list[Replica] = []
        self.problems: list[str] = []

    @property
    def leaders(self) -> list[Replica]:
        """The replicas that believe that they lead. A frozen one may be wrong."""
        return [replica for replica in self.running if "leading" in replica.messages and not replica.has_ended]

    @property
    def are_ready(self) -> bool:
        """Whether one replica leads, and the other could take over."""
        return len(self._serving()) == 2 and len(self.leaders) == 1

    async def supervise(self) -> None:
        """Replace each replica that ends, until cancelled."""
        while True:
            for replica in list(self.running):
                replica.read()
                if replica.has_ended:
                    self._remove(replica)
            while len(self.running) < 2:
                self.started += 1
                log = self._folder / f"berth-{self.started}.log"
                self.running.append(Replica(self._flags, log))
            await asyncio.sleep(0.1)

    def _serving(self) -> list[Replica]:
        return [replica for replica in self.running if replica.port and not replica.has_ended]

    def _serving_port(self) -> int:
        """Prefer the standby, so that each run has calls that are forwarded, and later answered by the same replica."""
        serving = self._serving()
        if not serving:
            raise ConnectionRefusedError
        return min(serving, key=lambda replica: replica in self.leaders).port

    def close(self) -> None:
        for replica in list(self.running):
            self._remove(replica)

    def _remove(self, replica: Replica) -> None:
        self.running.remove(replica)
        self.problems += replica.close()
