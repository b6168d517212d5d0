"""The embedded server: placement, cleanup, isolation and startup errors."""

import asyncio
import logging
from pathlib import Path

import pytest

import berth
from berth.embedded import EmbeddedError, serving
from berth_server.kube.memory.store import EmbeddedStore
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster
from testkit.paths import ROOT


def _is_there(folder: Path) -> bool:
    return folder.exists()


async def _phases(target: str) -> list[str]:
    async with berth.Client(target) as client:
        return [row.phase for row in (await client.list_runs()).runs]


@pytest.mark.parametrize(("driver", "want"), [(False, "Pending"), (True, "Scheduled")])
async def test_places_what_it_can_if_told_to(tmp_path: Path, driver: bool, want: str) -> None:  # noqa: FBT001 - a case
    """With a driver, Runs are placed before the `async with` body starts. Without one they stay Pending."""
    cluster = Cluster(tmp_path, runtime_pod("p1"), run("a"), run("b"))
    async with serving(str(cluster.path), driver=driver) as target:
        assert await _phases(target) == [want, want]


async def test_leaves_nothing(tmp_path: Path) -> None:
    """No task or socket remains after the server stops."""
    before = asyncio.all_tasks()
    async with serving(str(Cluster(tmp_path, runtime_pod("p1")).path), driver=True) as target:
        folder = Path(target.removeprefix("unix://")).parent
        assert _is_there(folder)
    assert not _is_there(folder)
    await asyncio.sleep(0)
    assert asyncio.all_tasks() == before


async def test_several_know_nothing_of_each_other(tmp_path: Path) -> None:
    """Each server has its own cluster, even when both load the same file."""
    path = str(Cluster(tmp_path, runtime_pod("p1"), run("a")).path)
    async with serving(path) as first, serving(path, driver=True) as second:
        assert (await _phases(first), await _phases(second)) == (["Pending"], ["Scheduled"])


async def test_says_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    """The server logs no warnings and prints nothing, because stdout belongs to the command that embeds it."""
    with caplog.at_level(logging.WARNING):
        async with (
            serving(str(Cluster(tmp_path, runtime_pod("p1"), run("a")).path)) as target,
            berth.Client(target) as client,
        ):
            await client.plan(berth.run("a", namespace="ns", uid="ns/a"))
    assert (capsys.readouterr(), caplog.records) == (("", ""), [])


@pytest.mark.parametrize(
    ("cluster", "want"),
    [
        pytest.param("none.yaml", "none.yaml: No such file or directory", id="no-file"),
        pytest.param(
            "kubernetes", "an embedded server cannot use a live cluster: pass a file, a folder, or -", id="real"
        ),
    ],
)
async def test_refuses_what_is_no_cluster(cluster: str, want: str) -> None:
    with pytest.raises(EmbeddedError) as caught:
        async with serving(cluster):
            pass
    assert want in str(caught.value)


async def test_the_block_starts_after_a_slow_write_of_a_claim(monkeypatch) -> None:
    apply = EmbeddedStore.apply

    async def slowly(store, write):
        await asyncio.sleep(0.05)
        return await apply(store, write)

    monkeypatch.setattr(EmbeddedStore, "apply", slowly)
    async with serving(str(ROOT / "examples/devices.yaml"), driver=True) as target, berth.Client(target) as client:
        nodes = {row.key.name: row.assigned.name for row in (await client.list_pods()).pods}
    assert nodes == {"train": "node-1", "tune": ""}
