"""`berth history` on the example's morning of CI, repeated until it has 2,000, 20,000 and 200,000 Runs.

The sums and the replays are timed in this process, in CPU seconds. The memory is that of a whole command, which lists
the Runs page by page from a stand-in for the API server.
"""

import json
import re
import tempfile
import time
import timeit
from collections.abc import Callable, Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import islice
from pathlib import Path
from threading import Thread
from typing import ClassVar, Final

from benchmarks.commands.starting import COMMAND
from benchmarks.support.measure import Figure
from benchmarks.support.usage import usage_of
from berth_server.app.embedded.history.answer import HistoryQuestion, answer
from berth_server.app.embedded.history.record import PastRecord
from berth_server.app.embedded.history.replay import replay
from berth_server.app.embedded.history.sources import RecordSource, read
from berth_server.config.file import Config
from berth_server.kube.informer.endpoint import PAGE
from berth_server.kube.memory.bundles import LoadReporter
from testkit.history.objects import TEAM, at, save
from testkit.history.played import EXAMPLE
from testkit.kruntimes.controller import JSON, seconds_at

_MORNING_SECONDS: Final = 2700
_NAMES: Final = re.compile(r'("(?:uid|name|runName|workflowRunName|kruntimes.io/workflowrun-uid)": ")')
_TIMES: Final = re.compile(r"20\d\d-[\d-]+T[\d:]+Z")


def past_runs() -> Iterator[Figure]:
    """Yield the CPU times, and the peak memory."""
    with tempfile.TemporaryDirectory() as folder:
        for runs in (2000, 20_000):
            kinds = ("Run", "WorkflowRun", "Pod", "PriorityClass")
            path = save(Path(folder, "past.json"), (each for kind in kinds for each in _repeated(kind, runs)))
            origin = RecordSource(files=[str(path)])
            yield _timed(f"sums of {runs:,} Runs", partial(answer, origin, HistoryQuestion(), str, str), rounds=3)
            record = PastRecord(TEAM)
            read(origin, record, LoadReporter())
            record.finish()
            play = partial(replay, record.jobs, record.pool_of(record.jobs, []), record.classes, Config(share_by=TEAM))
            if runs == 2000:
                yield _timed(f"replay of {runs:,} Runs without skipping", partial(play, may_skip=False))
            yield _timed(f"replay of {runs:,} Runs", play)
        gibibytes = _memory_for_a_cluster(Path(folder, "kubeconfig")) / 1024
    yield Figure("history, GiB for 200,000 Runs of a cluster", gibibytes, f"{gibibytes:.2f} GiB")


def _repeated(kind: str, runs: int) -> Iterator[JSON]:
    objects = json.loads(EXAMPLE.read_text())["items"]
    own = [each for each in objects if each["kind"] == kind]
    if kind not in ("Run", "WorkflowRun"):
        yield from own
        return
    text = json.dumps(own)
    for number in range(round(runs / sum(each["kind"] == "Run" for each in objects))):
        shift = number * _MORNING_SECONDS - seconds_at(at(0))
        later = _TIMES.sub(lambda found, shift=shift: at(seconds_at(found[0]) + shift), text)
        yield from json.loads(_NAMES.sub(rf"\g<1>n{number}-", later))


def _timed(name: str, work: Callable[[], object], rounds: int = 1) -> Figure:
    """`timeit` pauses the garbage collector, which the command line also runs only rarely."""
    seconds = min(timeit.repeat(work, timer=time.process_time, number=1, repeat=rounds))
    return Figure(f"history, {name}", seconds, f"{seconds:.2f} s")


class _Pages(BaseHTTPRequestHandler):
    """Answers each list with its next page."""

    lists: ClassVar[dict[str, Iterator[JSON]]] = {}

    def do_GET(self) -> None:
        items = list(islice(self.lists.get(self.path.partition("?")[0].rpartition("/")[2], ()), PAGE))
        token = str(time.monotonic()) if len(items) == PAGE else ""
        page = {"metadata": {"resourceVersion": "1", "continue": token}, "items": items, "major": "1", "minor": "38"}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(page).encode())

    def log_message(self, *_: object) -> None:
        pass


def _memory_for_a_cluster(kubeconfig: Path) -> float:
    _Pages.lists = {f"{kind.lower()}s": _repeated(kind, 200_000) for kind in ("Run", "WorkflowRun", "Pod")}
    with ThreadingHTTPServer(("127.0.0.1", 0), _Pages) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        clusters = [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}]
        contexts = [{"name": "c", "context": {"cluster": "c"}}]
        kubeconfig.write_text(json.dumps({"clusters": clusters, "contexts": contexts, "current-context": "c"}))
        try:
            return usage_of((COMMAND, "history", "-A", "--kubeconfig", kubeconfig, "--timeout=5m")).mebibytes
        finally:
            server.shutdown()
