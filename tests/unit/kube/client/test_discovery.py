"""A write that a starting API server denies can be repeated."""

import json

import pytest

from berth_server.api.ports import ObjectRef, RefusedError, ThrottledError
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.client.exchange import Response
from berth_server.kube.cluster import KubernetesStore
from testkit.builders import SCHEME
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.harness import new_metrics

NO_RIGHT = 'pods "a" is forbidden: User "berth" cannot create resource "pods/binding"'
POLICY = "pods \"a\" is forbidden: ValidatingAdmissionPolicy 'p' denied request"
STARTING = Response(500, b"[-]informer-sync failed: reason withheld")


class Denying:
    """A connection on which every write gets a 403."""

    def __init__(self, message, readiness):
        self.message = message
        self.readiness = readiness

    async def request(self, method, path, **_):
        if path != "/readyz":
            status = {"kind": "Status", "code": 403, "reason": "Forbidden", "message": self.message}
            return Response(403, json.dumps(status).encode())
        if self.readiness is None:
            raise UnavailableError("no answer")
        return self.readiness


@pytest.mark.parametrize(
    ("message", "readiness", "want"),
    [
        pytest.param(NO_RIGHT, Response(403, b""), ThrottledError, id="it has read no roles"),
        pytest.param(NO_RIGHT, STARTING, ThrottledError, id="it has read some roles"),
        pytest.param(NO_RIGHT, Response(200, b"ok"), RefusedError, id="Berth lacks the right"),
        pytest.param(NO_RIGHT, None, RefusedError, id="its readiness is unknown"),
        pytest.param(POLICY, STARTING, RefusedError, id="admission has refused"),
    ],
)
async def test_a_denied_bind(message, readiness, want):
    store = KubernetesStore(Denying(message, readiness), SCHEME, new_metrics(), NullLog(), FakeClock())
    with pytest.raises(want, match="is forbidden"):
        await store.bind(ObjectRef("Pod", "ns", "a"), "n1", version=1)
