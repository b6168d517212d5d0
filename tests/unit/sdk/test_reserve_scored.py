"""`reserve` takes the choice of `score`, or says why there is none."""

import pytest

from berth.errors import BerthError, NotPlacedError
from testkit.builders import run, runtime_pod
from testkit.harness import Harness
from testkit.rpc.served_harness import connected


@pytest.mark.parametrize("brief", [False, True], ids=["full", "brief"])
async def test_a_score_without_a_choice(brief):
    async with connected(await Harness(run()).start()) as client:
        scored = await client.score("ns/a", brief=brief)
        with pytest.raises(NotPlacedError) as raised:
            await client.reserve(scored)
        assert raised.value.metadata["why"] == "NoRuntimePods"

        scored.missing_right = "list candidates"
        with pytest.raises(BerthError, match="right to list candidates"):
            await client.reserve(scored)


@pytest.mark.parametrize("brief", [False, True], ids=["full", "brief"])
@pytest.mark.parametrize(
    ("named", "want"),
    [
        pytest.param(["busy", "best"], "best", id="with the best"),
        pytest.param(["busy", "idle"], "idle", id="without the best"),
        pytest.param(["absent", "unready", "busy"], "busy", id="one fits"),
        pytest.param(["unready"], "NoNamedCandidateFits", id="none fits"),
        pytest.param(["absent"], "NoNamedCandidateFits", id="none exists"),
    ],
)
async def test_only_a_named_candidate_is_reserved(named, want, brief):
    busy = runtime_pod("busy")
    pods = [busy, runtime_pod("best"), runtime_pod("idle"), runtime_pod("unready", ready="False")]
    async with connected(await Harness(*pods, run(), run("other", on=busy)).start()) as client:
        scored = await client.score("ns/a", candidates=named, brief=brief)
        try:
            got = (await client.reserve(scored)).reservation.candidate.name
        except NotPlacedError as error:
            got = error.metadata["why"]
    assert got == want


async def test_brief_rows_escape_control_characters():
    async with connected(await Harness(runtime_pod("p\x1b\x9b\u202e\n"), run()).start()) as client:
        for ask in (client.filter, client.score):
            [line] = (await ask("ns/a", brief=True)).brief
            assert line.startswith(r"p\x1b\x9b\u202e\n: ")
