"""The state machine: the same 2,000 histories of 50 steps in every run. `make test-random` takes the first 250."""

import re
import shutil

import pytest

from testkit.machine.holds.troubles import TROUBLES
from testkit.machine.process import CI_HISTORIES, ROOT, run_machine, span

SHARD = 250
WANT_EVENTS = (
    "Runs assigned",
    "Pods assigned",
    "urgent Runs with a share reserved",
    "places of sessions checked",
    "assignments taken back",
    "trees of groups reserved",
    "HELD ended: expired",
    "HELD ended: rejected",
    "BINDING ended: refused",
    "UNCONFIRMED ended: invalidated",
    "UNCONFIRMED ended: handed_over",
)


@pytest.mark.parametrize("count", [8, pytest.param(50, marks=pytest.mark.costly)])
def test_the_first_histories_violate_no_invariant(count: int) -> None:
    """The samples for `make test`, and for the other Pythons."""
    ran = run_machine(span(CI_HISTORIES[:count]))
    assert ran.returncode == 0, ran.stderr
    assert int(ran.stdout.split()[0].replace(",", "")) >= 50 * count


@pytest.mark.slow
@pytest.mark.parametrize("shard", [CI_HISTORIES[at : at + SHARD] for at in CI_HISTORIES[::SHARD]], ids=span)
def test_no_history_violates_an_invariant(shard: range) -> None:
    """Every shard runs all its steps without a violation, and reaches every event in WANT_EVENTS."""
    ran = run_machine(span(shard))
    assert ran.returncode == 0, ran.stderr
    assert int(ran.stdout.split()[0].replace(",", "")) >= 50 * len(shard)
    assert [event for event in WANT_EVENTS if event not in ran.stdout] == []


@pytest.mark.slow
def test_the_machine_finds_a_planted_defect(tmp_path) -> None:
    """A machine that finds nothing may be blind. This server frees the capacity of a write that may have landed."""
    server = shutil.copytree(ROOT / "server", tmp_path / "server")
    binder = server / "berth_server/placement/binding/binder.py"
    right = "return self._handle_unknown_outcome(reservation, error)"
    wrong = "return self.abort(reservation, End.REFUSED, self._record_failure(reservation, error))"
    assert right in binder.read_text()
    binder.write_text(binder.read_text().replace(right, wrong))
    assert re.match(r"history \d+: CAP: ", run_machine(span(CI_HISTORIES), server=server).stdout)


@pytest.mark.slow
def test_a_history_depends_on_its_number_alone() -> None:
    """Another process that runs the same histories in reverse counts the same events."""
    numbers = [str(number) for number in range(12)]
    forward, backward = (re.findall(r"\|.*", run_machine(*order).stdout) for order in (numbers, numbers[::-1]))
    assert len(forward) > 5
    assert forward == backward


@pytest.mark.costly
@pytest.mark.parametrize("histories", [range(10), pytest.param(range(10, 210), marks=pytest.mark.slow)], ids=span)
def test_no_history_of_preemptions_violates_an_invariant(histories: range) -> None:
    """Pods and gangs preempt, and in the larger sample a new leader completes a unit."""
    ran = run_machine("--machine=preemption", span(histories))
    assert ran.returncode == 0, ran.stderr
    events = ["preemptions by Pods", "preemptions by gangs", "members of units evicted"]
    events += ["complete a unit after a failover", "repeated preemptions"] if len(histories) > 10 else []
    assert [event for event in events if not re.search(rf"{event} \| [1-9]", ran.stdout)] == []


@pytest.mark.costly
@pytest.mark.parametrize("histories", [range(2), pytest.param(range(2, 60), marks=pytest.mark.slow)], ids=span)
def test_no_history_of_holds_breaks_a_promise(histories: range) -> None:
    """With all features at once, the owner of every sort of hold runs in the end, and no preemptor evicts twice."""
    ran = run_machine("--machine=holds", span(histories))
    assert ran.returncode == 0, ran.stderr
    events = ["kept after a preemption", "kept after a failed write", "kept after a standing reservation"]
    events += ["preemptions by Pods", "preemptions by PodGroups", "a standing reservation was given up"]
    events += ["callers told Bound", "callers told Revoked", "callers told Expired"]
    events += ["Pods steered away", "Pods rejected beside a steering reservation", "kept through a failover"]
    events += [f"progress after {trouble.__name__}" for trouble in TROUBLES]
    assert len(histories) < 10 or [event for event in events if event not in ran.stdout] == []


@pytest.mark.costly
@pytest.mark.parametrize("histories", [range(10), pytest.param(range(10, 210), marks=pytest.mark.slow)], ids=span)
def test_no_history_of_claims_violates_an_invariant(histories: range) -> None:
    """Pods and gangs wait for their claims, and PreBind succeeds, fails and is interrupted."""
    ran = run_machine("--machine=claims", span(histories))
    assert ran.returncode == 0, ran.stderr
    events = [
        "Pods bound after PreBind",
        "gangs bound",
        "PRE_BINDING ended: pre_bind_failed",
        "PRE_BINDING ended: item_gone",
    ]
    assert [event for event in events if event not in ran.stdout] == []


@pytest.mark.slow
def test_no_history_of_callers_violates_an_invariant() -> None:
    """Callers wait in line and pass reservations on, and faults strike between the binds of their gangs."""
    ran = run_machine("--machine=callers", span(range(30)))
    assert ran.returncode == 0, ran.stderr
    events = ["callers served in line", "reservations passed on", "binds repeated by callers"]
    events += ["broken connections of waiting callers"]
    events += ["faults between the binds of a gang", "failovers between the binds of a gang"]
    events += [f"callers told {cause}" for cause in ("Bound", "BindFailed", "Expired")]
    assert [event for event in events if not re.search(rf"{event} \| [1-9]", ran.stdout)] == []


@pytest.mark.costly
@pytest.mark.parametrize("histories", [range(10), pytest.param(range(10, 60), marks=pytest.mark.slow)], ids=span)
def test_no_history_of_declared_gangs_violates_an_invariant(histories: range) -> None:
    """Gangs of every source outside the Workload API are placed."""
    ran = run_machine("--machine=declared", span(histories))
    assert ran.returncode == 0, ran.stderr
    events = ["source coscheduling", "source volcano", "source label", "trees of groups reserved"]
    assert [event for event in events if event not in ran.stdout] == []
