"""`reserve` takes the choice of `score`, or says why there is none."""

import pytest

import berth
from berth.errors import BerthError, NotPlacedError
from berth_server.objects.candidate import PoolKey
from berth_server.objects.related import Related
from berth_server.state.refusals import REFUSAL, RefusedPlace
from testkit.builders import run, runtime_pod, workspace
from testkit.harness import Harness
from testkit.pods import node_json, pod_json
from testkit.rpc.served_harness import connected
from testkit.victims.preempting import Preempting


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


@pytest.mark.parametrize("brief", [False, True], ids=["full", "brief"])
async def test_the_verdict_says_why_no_named_candidate_fits(brief):
    async with connected(
        await Harness(runtime_pod(), runtime_pod("full", capacity={"runs": 1}), run(requests={"runs": 2})).start()
    ) as client:
        scored = await client.score("ns/a", candidates=["full", "absent"], brief=brief)
    assert scored.verdict.message == "none of the named candidates fits: 1 InsufficientCapacity, 1 not in the pool"


@pytest.mark.parametrize(
    ("named", "want"),
    [
        pytest.param([], "b", id="the whole pool"),
        pytest.param(["a", "b"], "b", id="with the best"),
        pytest.param(["a", "c"], "c", id="without the best"),
        pytest.param(["a"], "a", id="no other"),
    ],
)
@pytest.mark.parametrize("rule", ["has workspaces", "has recently refused"])
async def test_score_says_why_it_passes_over_its_top_row(rule, named, want):
    harness = await Harness(*map(runtime_pod, "abc"), run("r", mode={"session": {}})).start()
    if rule == "has workspaces":
        harness.put(workspace(bound="a"))
        harness.pump()
    else:
        place = RefusedPlace("ns/a", ("Run/r",))
        harness.service.state.put_related(Related(PoolKey("Run", "", ""), REFUSAL, "ns", "x", "", 1, value=place))
    async with connected(harness) as client:
        scored = await client.score("ns/r", candidates=named)
        brief = await client.score("ns/r", candidates=named, brief=True)
    assert (scored.rows[0].candidate.name, scored.chosen.name) == ("a", want)
    assert scored.chosen_because.startswith(f"a {rule}") == (want != "a")
    assert (f"(not chosen: a {rule}" in brief.brief[0]) == (want != "a")


async def test_score_names_a_nomination():
    pod = pod_json("web")
    pod["status"]["nominatedNodeName"] = "n2"
    async with connected(await Preempting(node_json("n1"), node_json("n2"), pod).start()) as client:
        scored = await client.score(berth.pod("web", namespace="ns"), limit=1)
    assert (scored.chosen.name, scored.chosen_because) == ("n2", "the Pod is nominated to n2")


TAKING_TWO_NAMES = {
    "reserve": lambda client, item, name: client.reserve(item, name),
    "bind": lambda client, item, name: client.bind((item, name)),
}


@pytest.mark.parametrize("call", TAKING_TWO_NAMES.values(), ids=TAKING_TWO_NAMES)
class TestTwoNames:
    @pytest.mark.parametrize(("item", "name"), [("ns/a", "p1"), ("pod/ns/web", "n1")], ids=["a Run", "a Pod"])
    async def test_are_enough(self, call, item, name):
        harness = await Preempting(run(), runtime_pod(), pod_json("web"), node_json("n1")).start()
        async with connected(harness) as client:
            await call(client, item, name)
        assert [held.candidate.name for held in harness.reservations] == [name]

    async def test_a_given_uid_is_never_replaced(self, call):
        async with connected(await Harness(run(), runtime_pod()).start()) as client:
            with pytest.raises(BerthError) as raised:
                await call(client, berth.run("a", namespace="ns", uid="of its predecessor"), "p1")
        assert raised.value.reason == "STALE_ITEM"

    async def test_a_deleted_candidate_is_a_berth_error(self, call):
        async with connected(await Harness(run(), runtime_pod()).start()) as client:
            with pytest.raises(berth.errors.NotFoundError) as raised:
                await call(client, "ns/a", "gone")
        assert raised.value.reason == "UNKNOWN_CANDIDATE"


@pytest.mark.parametrize("brief", [False, True], ids=["full", "brief"])
@pytest.mark.parametrize("named", [[], ["a", "c", "absent"], ["absent"]], ids=["all", "named", "unknown"])
@pytest.mark.parametrize(
    "shape",
    [
        pytest.param({}, id="fits"),
        pytest.param({"mode": {"session": {}}}, id="a rule overrides the scores"),
        pytest.param({"requests": {"gpu": 1}}, id="fits nowhere"),
        pytest.param({"requests": {"gpu": -1}}, id="invalid"),
    ],
)
async def test_short_answers_have_the_same_counts_and_choice(shape, named, brief):
    harness = await Harness(*map(runtime_pod, "abc"), workspace(bound="a"), run("r", **shape)).start()
    async with connected(harness) as client:
        filtered = [await client.filter("ns/r", brief=brief, counts_only=is_short) for is_short in (False, True)]
        scored = [
            await client.score("ns/r", candidates=named, brief=brief, chosen_only=is_short)
            for is_short in (False, True)
        ]
    for whole, short in (filtered, scored):
        assert not short.rows
        assert (short.verdict, short.item) == (whole.verdict, whole.item)
        assert short.diagnosis.feasible == whole.diagnosis.feasible
    assert scored[1].chosen == scored[0].chosen
    assert scored[1].unknown_candidates == scored[0].unknown_candidates
