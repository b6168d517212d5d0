"""The extender's HTTP protocol, errors, limits and TLS, on a real socket."""

import asyncio
import json
import ssl
from contextlib import asynccontextmanager

import aiohttp
import pytest
import trustme

from berth_server.auth import rights
from berth_server.auth.rate_limiter import RateLimiter
from berth_server.config.addresses import TcpAddress
from berth_server.config.tls_files import TlsFiles
from berth_server.extender import handler
from berth_server.extender.handler import CallLimits, Handler
from berth_server.extender.verbs import Verbs
from berth_server.objects.access import User
from berth_server.placement.extender.guard import RESERVED
from berth_server.rpc.admission import CallLimiter
from berth_server.web.listener import HttpListenError, Listener
from testkit.calls.extender import rig_of, theirs
from testkit.fakes.log import NullLog
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.pods import node_json, node_of, pod_json
from testkit.rpc.tls import TlsFolder

NODES = [node_json("n1"), node_json("n2")]
POD = theirs(uid="uid", cpu="2")
OFFER = {"Pod": POD, "Nodes": None, "NodeNames": ["n1", "n2"]}
WHOLE = {"Pod": POD, "Nodes": {"metadata": {}, "items": NODES}, "NodeNames": None}
BIND = {"PodName": "p", "PodNamespace": "ns", "PodUID": "uid", "Node": "n2"}
FAILED = {"FailedNodes": {}, "FailedAndUnresolvableNodes": {"n1": RESERVED}, "Error": ""}
VICTIMS = {"Pods": [{"UID": "v"}], "NumPDBViolations": 1}
WHOLE_VICTIMS = {"Pods": [theirs("v", uid="v")], "NumPDBViolations": 1}
SCORES = [{"Host": "n1", "Score": 0}, {"Host": "n2", "Score": 0}]


class Served:
    """A server on which half of n1 is reserved."""

    def __init__(self, rig, tls=None, reviewer=None, rate=1000):
        clock = rig.harness.clock
        self.harness, self.audit, self.admission, self.leader = rig.harness, NullLog(), CallLimiter(4), ""
        users = {"scheduler": User("scheduler")}
        who, may = (None, None) if reviewer is None else access_control(reviewer, clock, NullLog(), users)
        limits = CallLimits(self.admission, RateLimiter(clock, rate, rate))
        verbs = Verbs(rig.extender, may, self.audit)
        self.handler = Handler(verbs, limits, who, lambda: self.leader, rig.harness.metrics, clock, rig.harness.log)
        self.server = Listener("the extender", self.handler, TcpAddress("127.0.0.1", 0), tls, max_connections=64)
        self.url = f"{'https' if tls else 'http'}://{self.server.address}"

    async def post(self, verb, body, method="POST", **more):
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        async with (
            aiohttp.ClientSession() as session,
            session.request(method, f"{self.url}/{verb}", data=data, allow_redirects=False, **more) as response,
        ):
            self.headers = response.headers
            return response.status, await response.json()

    async def raw(self, data):
        """Send bytes without closing the connection, and return the status line of the response."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.server.address.port)
        writer.write(data)
        line = await reader.readline()
        writer.close()
        await writer.wait_closed()
        return line.decode()


@asynccontextmanager
async def serving(**more):
    rig = await rig_of(*NODES, pod_json("held"), POD)
    await rig.reserve()
    served = Served(rig, **more)
    await served.server.start()
    try:
        yield served
    finally:
        await served.server.stop()


@pytest.fixture
async def served():
    async with serving() as found:
        yield found


@pytest.mark.parametrize(
    ("verb", "body", "want"),
    [
        pytest.param("filter", OFFER, {"NodeNames": ["n2"], **FAILED}, id="filter by name"),
        pytest.param("filter", WHOLE, {"Nodes": {"items": NODES[1:]}, **FAILED}, id="filter whole Nodes"),
        pytest.param("prioritize", OFFER, SCORES, id="prioritize by name"),
        pytest.param("prioritize", WHOLE, SCORES, id="prioritize whole Nodes"),
        pytest.param(
            "preempt",
            {"Pod": POD, "NodeNameToMetaVictims": {"n1": VICTIMS, "n2": VICTIMS}},
            {"NodeNameToMetaVictims": {"n2": VICTIMS}},
            id="preempt by UID",
        ),
        pytest.param(
            "preempt",
            {"Pod": POD, "NodeNameToVictims": {"n1": WHOLE_VICTIMS, "n2": WHOLE_VICTIMS}},
            {"NodeNameToMetaVictims": {"n2": VICTIMS}},
            id="preempt whole Pods",
        ),
        pytest.param("bind", BIND, {"Error": ""}, id="bind"),
    ],
)
async def test_the_verbs(served, verb, body, want):
    assert await served.post(verb, body) == (200, want)
    assert served.harness.metric("berth_extender_requests_total", verb=verb, result="ok") == 1
    assert node_of(served.harness, "p") == ("n2" if verb == "bind" else "")
    assert [line["outcome"] for _, line in served.audit.lines] == (["BOUND"] if verb == "bind" else [])


async def test_a_client_that_expects_100_continue_is_answered(served):
    assert await served.post("bind", BIND, expect100=True) == (200, {"Error": ""})


async def test_a_refused_bind_has_its_reason_in_the_body(served):
    want = f"Berth: Pod ns/p cannot be bound to n1: {RESERVED}."
    assert await served.post("bind", BIND | {"Node": "n1"}) == (200, {"Error": want})
    assert served.harness.metric("berth_extender_requests_total", verb="bind", result="refused") == 1
    assert [line["outcome"] for _, line in served.audit.lines] == ["RESERVATION_CONFLICT"]


@pytest.mark.parametrize(
    ("verb", "body", "want"),
    [
        pytest.param("filter", b"", "truncated", id="empty"),
        pytest.param("filter", b"{nonsense", "malformed", id="not JSON"),
        pytest.param("filter", b'{"Pod": {}, "NodeNames": \xff}', "the request", id="not UTF-8"),
        pytest.param("filter", b'{"Pod":' + b"[" * 500_000, "too deeply", id="deep"),
        pytest.param("filter", [], "Expected `object`", id="an array"),
        pytest.param("filter", {"NodeNames": []}, "field `Pod`", id="no Pod"),
        pytest.param("filter", OFFER | {"Pod": None}, "Pod: ", id="null Pod"),
        pytest.param("filter", OFFER | {"Pod": {"metadata": {}}}, "name", id="Pod without a name"),
        pytest.param("filter", OFFER | {"Pod": POD | {"spec": 1}}, "$.spec", id="bad spec"),
        pytest.param("filter", {"Pod": POD}, "NodeNames: is required", id="no Nodes"),
        pytest.param("prioritize", OFFER | {"NodeNames": [1]}, "$.NodeNames[0]", id="a number as name"),
        pytest.param("prioritize", WHOLE | {"Nodes": {"items": [1]}}, "Nodes.items", id="a number as Node"),
        pytest.param("preempt", {"Pod": POD}, "NodeNameToMetaVictims: is required", id="no victims"),
        pytest.param("bind", BIND | {"PodUID": ""}, "$.PodUID", id="no UID"),
    ],
)
async def test_a_malformed_body_is_named(served, verb, body, want):
    status, answer = await served.post(verb, body)
    assert (status, want in answer["Error"]) == (400, True), answer
    assert (await served.post("filter", OFFER))[0] == 200


async def test_managed_fields_may_have_any_text(served):
    """kube-scheduler passes them on byte for byte."""
    pod = POD | {"metadata": POD["metadata"] | {"managedFields": [{"fieldsV1": {"\ud800": {}}}]}}
    assert await served.post("filter", json.dumps(OFFER | {"Pod": pod}).encode()) == await served.post("filter", OFFER)


@pytest.mark.parametrize(
    ("request_", "want"),
    [
        pytest.param(b"POST /filter HTTP/1.1\r\nHost: h\r\nContent-Length: 101\r\n\r\n", 413, id="announced size"),
        pytest.param(
            b"POST /bind HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n65\r\n" + b" " * 101, 413, id="chunks"
        ),
        pytest.param(
            b"POST /bind HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n65\r\n"
            + b" " * 101
            + b"\r\n0\r\n\r\n",
            413,
            id="complete chunks",
        ),
        pytest.param(b"POST /bind HTTP/1.1\r\nHost: h\r\nContent-Length: 9\r\n\r\n{", 408, id="a body that stalls"),
        pytest.param(b"GET /filter HTTP/1.1\r\nHost: h\r\n\r\n", 405, id="GET"),
        pytest.param(b"POST /other HTTP/1.1\r\nHost: h\r\n\r\n", 404, id="unknown verb"),
        pytest.param(b"POST /bind HTTP/1.1\r\nHost: h\r\nOrigin: http://page\r\n\r\n", 403, id="a browser"),
        pytest.param(b"not HTTP\r\n\r\n", 400, id="not HTTP"),
    ],
)
async def test_a_faulty_request_is_answered_without_its_body(served, monkeypatch, request_, want):
    monkeypatch.setattr(handler, "MAX_BODY_BYTES", 100)
    monkeypatch.setattr(handler, "BODY_SECONDS", 0.01 if want == 408 else 60)
    assert (await served.raw(request_)).split()[1] == str(want)
    assert served.admission.in_progress == 0


@pytest.mark.parametrize(
    ("verb", "body", "want"), [("filter", OFFER, 200), ("bind", BIND, 200), ("prioritize", OFFER, 503)]
)
async def test_a_standby_decides_nothing(served, verb, body, want):
    served.harness.service.reader.replica.leader = False
    status, answer = await served.post(verb, body)
    assert (status, list(answer), "not the leader" in answer["Error"]) == (want, ["Error"], True)
    served.leader = "https://leader.example:8888"
    assert (await served.post(verb, body))[0] == 307
    assert served.headers["Location"] == f"https://leader.example:8888/{verb}"


async def test_calls_share_the_limit_and_the_shutdown_of_grpc(served):
    with served.admission, served.admission, served.admission, served.admission:
        assert (await served.post("filter", OFFER))[0] == 429
    served.admission.close()
    assert "shutting down" in (await served.post("bind", BIND))[1]["Error"]


async def test_a_port_in_use_is_one_sentence(served):
    with pytest.raises(HttpListenError, match=r"^cannot serve the extender on 127.0.0.1:\d+: address already in use$"):
        Listener("the extender", served.handler, served.server.address, None, max_connections=64)


@pytest.fixture
def files(tmp_path):
    found = TlsFolder(tmp_path)
    found.write()
    return found


def pair_of(files):
    return TlsFiles(*(files.folder / name for name in ("tls.crt", "tls.key", "ca.crt")))


def context_of(files, name="scheduler", issuer=None):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    files.servers.configure_trust(context)
    if name:
        (issuer or files.callers).issue_cert("somewhere", common_name=name).configure_cert(context)
    return context


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("name", "granted", "want"),
    [
        pytest.param("stranger", [], (401, 401), id="no user"),
        pytest.param("scheduler", [rights.READ], (403, 403), id="may not list Nodes"),
        pytest.param("scheduler", [rights.READ, rights.CANDIDATES], (200, 403), id="may read"),
        pytest.param("scheduler", [rights.BIND.within("ns")], (403, 403), id="may bind in one namespace"),
        pytest.param("scheduler", [rights.BIND], (403, 200), id="may bind"),
    ],
)
async def test_rights(files, name, granted, want):
    reviewer, context = FakeReviewer(rights={("scheduler", each) for each in granted}), context_of(files, name)
    async with serving(tls=pair_of(files), reviewer=reviewer) as served:
        reads = {"filter": OFFER, "prioritize": OFFER, "preempt": {"Pod": POD, "NodeNameToVictims": {}}}
        assert {(await served.post(*each, ssl=context))[0] for each in reads.items()} == {want[0]}
        assert (await served.post("bind", BIND, ssl=context))[0] == want[1]
    outcomes = {401: [], 403: ["PERMISSION_DENIED"], 200: ["BOUND"]}[want[1]]
    assert [(line["caller"], line["outcome"]) for _, line in served.audit.lines] == [
        ("user:scheduler", each) for each in outcomes
    ]


async def test_a_call_above_the_rate_limit_waits(files):
    reviewer = FakeReviewer(rights={("scheduler", rights.BIND)})
    async with serving(tls=pair_of(files), reviewer=reviewer, rate=1) as served:
        await served.post("bind", BIND, ssl=context_of(files))
        second = asyncio.create_task(served.post("bind", BIND, ssl=context_of(files)))
        while not served.admission.in_progress:  # noqa: ASYNC110 -- there is no event to await
            await asyncio.sleep(0.001)
        assert len(served.audit.lines) == 1
        await served.harness.advance(1)
        assert await second == (200, {"Error": ""})


async def test_client_certificates_are_verified_with_the_newest_files(files):
    async with serving(tls=pair_of(files)) as served:
        old = files.callers
        assert (await served.post("filter", OFFER, ssl=context_of(files)))[0] == 200
        files.servers, files.callers = trustme.CA(), trustme.CA()
        files.write()
        assert (await served.post("filter", OFFER, ssl=context_of(files)))[0] == 200
        for context in (context_of(files, ""), context_of(files, issuer=old)):
            with pytest.raises(aiohttp.ClientConnectionError):
                await served.post("filter", OFFER, ssl=context)
        files.put("tls.key", b"half written")
        assert (await served.post("filter", OFFER, ssl=context_of(files)))[0] == 200
