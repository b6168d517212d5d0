"""`berth score` says so if Berth would not choose the first row."""

import json

import pytest

from testkit.cli import berth
from testkit.pods import node_json, pod_json

CHOICE = "Berth would choose n2: the Pod is nominated to n2.\n"


@pytest.mark.parametrize(
    ("nominated", "output", "want_in"),
    [
        pytest.param("", "table", [], id="the first row"),
        pytest.param("n2", "table", ["stdout"], id="another"),
        pytest.param("n2", "name", ["stderr"], id="a list of names stays one"),
    ],
)
def test_it_names_the_real_choice(nominated, output, want_in):
    things = [node_json("n1"), node_json("n2"), pod_json("web", status={"nominatedNodeName": nominated})]
    cluster = json.dumps({"apiVersion": "v1", "kind": "List", "items": things})
    result = berth("score", "pod/web", "-n", "ns", "-o", output, "--cluster", "-", text=cluster)
    assert result.exit_code == 0, result.output
    assert [stream for stream in ("stdout", "stderr") if CHOICE in getattr(result, stream)] == want_in
