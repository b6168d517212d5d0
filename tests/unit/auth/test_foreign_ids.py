"""A reservation's ID reveals no name to an account that has no right in its namespace."""

import pytest

from berth_server.api import requests
from berth_server.api.errors import PlacementError, Reason
from berth_server.auth.authorizing import AuthorizingService
from testkit.pods import named, node_json, pod_json, stage

GUEST = "user:guest"


class OnlyAtHome:
    """An authorizer that allows everything in the namespace `home`, and nothing elsewhere."""

    async def check(self, right, **_):
        if right.namespace != "home":
            raise PlacementError(Reason.PERMISSION_DENIED, f"cannot {right}", metadata={"namespace": right.namespace})


async def renew_in_batch(service, reservation_id):
    failures = await service.renew_batch(requests.RenewBatchRequest([requests.Renewal([reservation_id], GUEST, 30)]))
    failure = failures[reservation_id]
    raise PlacementError(failure.reason, failure.message, metadata=failure.metadata)


CALLS = {
    "get": lambda service, held: service.renew(requests.RenewRequest(held, GUEST, 0)),
    "renew": lambda service, held: service.renew(requests.RenewRequest(held, GUEST, 30)),
    "renew in a batch": renew_in_batch,
    "transfer": lambda service, held: service.transfer(
        requests.TransferRequest(reservation_id=held, item=named("mine", "home"), owner=GUEST)
    ),
    "release": lambda service, held: service.release(requests.ReleaseRequest(held, GUEST)),
    "bind": lambda service, held: service.bind(requests.BindRequest(held, GUEST)),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
async def test_the_error_names_no_pod_node_or_namespace(call):
    pods = pod_json("secret-pod", namespace="secret-team"), pod_json("mine", namespace="home")
    harness = await stage(node_json("secret-node"), *pods)
    await harness.service.plan(requests.PlanRequest(named("secret-pod", "secret-team"), "user:owner"))
    (held,) = harness.reservations

    with pytest.raises(PlacementError) as raised:
        await call(AuthorizingService(harness.service, OnlyAtHome()), held.id)
    assert raised.value.reason in (Reason.RESERVED_BY_OTHER, Reason.PERMISSION_DENIED)
    assert "secret" not in f"{raised.value.message} {raised.value.metadata}"
    assert harness.reservations == [held]
