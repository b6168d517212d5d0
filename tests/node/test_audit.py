"""What the API server's answers say about an item that is bound."""

import pytest

from testkit.node.audit import is_one_bind


@pytest.mark.parametrize(
    ("codes", "want"),
    [
        pytest.param([201], True, id="confirmed"),
        pytest.param([409, 504, 200], True, id="confirmed after failures"),
        pytest.param([504], True, id="applied despite a timeout"),
        pytest.param([500, 409], True, id="applied, and sent again"),
        pytest.param([200, 200], False, id="twice"),
        pytest.param([200, 504, 200], False, id="twice around a timeout"),
        pytest.param([409, 429], False, id="by someone else"),
    ],
)
def test_one_bind(codes, want):
    assert is_one_bind(codes) is want
