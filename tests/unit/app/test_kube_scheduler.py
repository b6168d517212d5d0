"""The warnings of a server that takes over from kube-scheduler."""

import asyncio
from pathlib import Path

import pytest

from berth_server.app.components import preemption_warnings
from berth_server.app.other_schedulers import (
    KUBE_CHECK_SECONDS,
    RACE,
    FoundLeases,
    KubeSchedulerLease,
    find_kube_scheduler_lease,
    watch_kube_scheduler,
)
from berth_server.config.settings import Settings
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.election.election import LeaseRecord
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.property.scheduler_configs import config_of

SCHEDULE = "kinds: {pod: {mode: schedule}}\n"
LEASE = KubeSchedulerLease("kube-system", "kube-scheduler")
UNKNOWN = "cannot tell whether kube-scheduler still runs"


@pytest.mark.parametrize(
    ("settings", "config", "want"),
    [
        pytest.param(Settings(), config_of(own=SCHEDULE), LEASE, id="takes-over"),
        pytest.param(Settings(), config_of(), None, id="only-reads"),
        pytest.param(Settings(role="reader"), config_of(own=SCHEDULE), None, id="reader"),
        pytest.param(Settings(), config_of({"schedulerName": "other"}, own=SCHEDULE), None, id="other-name"),
        pytest.param(Settings(lease_name="kube-scheduler"), config_of(own=SCHEDULE), None, id="shared"),
        pytest.param(
            Settings(lease_name="kube-scheduler", leader_elect=False), config_of(own=SCHEDULE), LEASE, id="no-election"
        ),
        pytest.param(
            Settings(),
            config_of(own=SCHEDULE, leaderElection={"resourceNamespace": "control"}),
            ("control", "kube-scheduler"),
            id="lease-of-the-file",
        ),
    ],
)
def test_which_lease_is_watched(settings, config, want):
    assert find_kube_scheduler_lease(settings, config, "kube-system") == want


@pytest.mark.parametrize(
    ("readings", "want"),
    [
        pytest.param(["1", "2", "3"], [RACE, RACE], id="renewed"),
        pytest.param(["1", "1", "1"], [], id="stopped"),
        pytest.param(["1", "1", "2"], [RACE], id="started-again"),
        pytest.param([None, None, "1"], [RACE], id="started-for-the-first-time"),
        pytest.param(["fails", "fails", "1"], [UNKNOWN], id="unreadable"),
        pytest.param(["denied"] * 3, [UNKNOWN], id="forbidden"),
    ],
)
async def test_a_renewal_is_logged(readings, want):
    clock, log, remaining = FakeClock(), NullLog(), iter(readings)

    async def read():
        renewed = next(remaining)
        if renewed == "fails":
            raise UnavailableError("down")
        if renewed == "denied":
            return FoundLeases({}, frozenset())
        return FoundLeases({LEASE.namespace: LeaseRecord("cp1", renewed=renewed)} if renewed else {})

    watching = asyncio.create_task(watch_kube_scheduler(read, LEASE, clock, log))
    await clock.run_for(2.5 * KUBE_CHECK_SECONDS)
    watching.cancel()
    assert [event for event, _ in log.lines] == want


@pytest.mark.parametrize(("own", "want"), [("", 0), (SCHEDULE, 1), (SCHEDULE + "preemption: {enabled: false}", 0)])
def test_preemption_needs_a_decision(own, want):
    assert len(preemption_warnings(Settings(scheduler_config=Path("s.yaml")), config_of(own=own))) == want
