"""The owner of a reservation is made of a caller's identity and token."""

from itertools import product

import pytest

from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.parts import owner_of


def test_no_two_callers_are_the_same_owner():
    identities = ["".join(parts) for size in (1, 2, 3) for parts in product(["a", "/", "%", "2F", "25"], repeat=size)]
    callers = list(product(identities, ["", "a", "/", "%2F"]))
    assert len({owner_of(identity, token, Violations()) for identity, token in callers}) == len(callers)


@pytest.mark.parametrize(
    ("identity", "want"),
    [
        pytest.param("user:me", "user:me/t", id="plain"),
        pytest.param("user:100%", "user:100%/t", id="a percent sign"),
        pytest.param("user:a/100%", "user:a%2F100%25/t", id="a slash"),
    ],
)
def test_an_owner_is_spelled_as_earlier_leaders_have_stored_it(identity, want):
    assert owner_of(identity, "t", Violations()) == want
