"""`reserve` says why a response of `score` has no choice."""

import pytest

from berth.errors import BerthError, NotPlacedError
from testkit.builders import run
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
