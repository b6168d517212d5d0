"""A denial counts only if the API server had finished starting."""

import json

import pytest

from berth_server.api.ports import KubeError
from berth_server.kube.client.exchange import Response
from berth_server.kube.reviews import Reviews
from berth_server.objects.access import Right, User

READY = Response(200, b"ok")
NO_ROLES = Response(500, b"[+]etcd ok\n[-]informer-sync failed: reason withheld\nreadyz check failed")
NO_HOOK = Response(500, b"[+]informer-sync ok\n[-]poststarthook/rbac/bootstrap-roles failed: reason withheld")
NO_ETCD = Response(500, b"[-]etcd failed: reason withheld\n[+]informer-sync ok")
FORBIDDEN = Response(403, b'{"kind": "Status", "reason": "Forbidden"}')


class Scripted:
    """A connection that gives the next verdict to each review."""

    def __init__(self, verdicts, readiness):
        self.verdicts = list(verdicts)
        self.readiness = readiness

    async def request(self, method, path, **_):
        if (method, path) == ("GET", "/readyz"):
            return self.readiness
        verdict = self.verdicts.pop(0)
        status = {"allowed": verdict, "authenticated": verdict, "user": {"username": "me"}, "audiences": ["berth"]}
        return Response(201, json.dumps({"status": status}).encode())


@pytest.mark.parametrize("review", ["token", "right"])
@pytest.mark.parametrize(
    ("verdicts", "readiness", "want"),
    [
        pytest.param([True], None, True, id="a grant needs one request"),
        pytest.param([False, False], READY, False, id="a denial"),
        pytest.param([False], NO_ROLES, "unknown", id="it has not read its roles"),
        pytest.param([False], NO_HOOK, "unknown", id="it has not run its start hooks"),
        pytest.param([False, True], READY, True, id="it became ready after the denial"),
        pytest.param([False, False], NO_ETCD, False, id="it is not ready for another reason"),
        pytest.param([False, False], FORBIDDEN, False, id="Berth may not ask for readiness"),
    ],
)
async def test_a_verdict(review, verdicts, readiness, want):
    connection = Scripted(verdicts, readiness)
    reviews = Reviews(connection)
    asking = reviews.authenticate("t") if review == "token" else reviews.allows(User("me"), Right("get", "items"))
    try:
        got = bool(await asking)
    except KubeError:
        got = "unknown"
    assert (got, connection.verdicts) == (want, [])


@pytest.mark.parametrize(
    ("audience", "name", "want_off", "want_on"),
    [
        pytest.param("berth", "system:serviceaccount:a:b", True, True, id="for Berth"),
        pytest.param("api", "system:serviceaccount:a:b", False, True, id="ordinary"),
        pytest.param("vault", "system:serviceaccount:a:b", False, False, id="a third audience"),
        pytest.param("api", "admin", False, False, id="of a person"),
    ],
)
async def test_which_tokens_are_accepted(audience, name, want_off, want_on):
    class ApiServer:
        async def request(self, method, _path, body=b"", **_):
            if method == "GET":
                return READY
            asked = json.loads(body)["spec"]["audiences"] or ["api"]
            status = {"authenticated": audience in asked, "user": {"username": name}, "audiences": asked}
            return Response(201, json.dumps({"status": status}).encode())

    users = [await Reviews(ApiServer(), accepts_ordinary_tokens=is_on).authenticate("t") for is_on in (False, True)]
    assert [bool(user) for user in users] == [want_off, want_on]
