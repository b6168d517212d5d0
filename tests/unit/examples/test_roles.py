"""Each Role of the manual is enough for its program.

The Roles of the gateway and the scaler run theirs on a real API server, in tests/cluster.
"""

import asyncio
from functools import partial

import pytest
import yaml

import berth
from berth_server.objects.access import Right, User
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import build_server
from examples.placing_controller import place
from testkit.builders import run, runtime_pod
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.files import markdown
from testkit.harness import Harness
from testkit.paths import ROOT
from testkit.rpc.rig import ANY_PORT
from testkit.rpc.tls import TlsFolder

pytestmark = pytest.mark.costly
RUN = run("my-script", namespace="data")
TESTED_IN_A_CLUSTER = {"examples/gateway.yaml", "examples/runtime-scaler.yaml"}


async def readme(address, credentials):
    (program,) = markdown.blocks((ROOT / "README.md").read_text(), "python")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(berth, "SyncClient", partial(berth.SyncClient, credentials=credentials))
        await asyncio.to_thread(exec, program.replace("127.0.0.1:50051", address), {})


async def controller(address, credentials):
    async with berth.Client(address, credentials=credentials) as client:
        await place(client, RUN)


async def beside_a_reader(address, credentials):
    """The reader has scored, and the leader gets only the calls that write."""
    async with berth.Client(address, credentials=credentials) as client, client.hold(berth.ref(RUN), "p1") as held:
        await held.bind()


PROGRAMS = {
    "docs/reference/security.md": readme,
    "examples/controller-rbac.yaml": controller,
    "examples/reader-sidecar.yaml": beside_a_reader,
}


def rights_in(path):
    text = path.read_text()
    texts = markdown.blocks(text, "yaml") if path.suffix == ".md" else [text]
    for role in (each for text in texts if "placement.berth.dev" in text for each in yaml.safe_load_all(text)):
        namespace = "" if role.get("kind") == "ClusterRole" else "data"
        for rule in role.get("rules", ()):
            if "placement.berth.dev" in rule["apiGroups"]:
                yield from (Right(verb, name, namespace) for verb in rule["verbs"] for name in rule["resources"])


def test_each_role_has_a_program():
    paths = [*markdown.documents(), *(ROOT / "examples").rglob("*.yaml")]
    assert {markdown.name_of(path) for path in paths if any(rights_in(path))} == {*PROGRAMS, *TESTED_IN_A_CLUSTER}


@pytest.mark.parametrize("source", PROGRAMS)
async def test_the_program_binds_its_run(tmp_path, source):
    files = TlsFolder(tmp_path)
    files.write()
    files.put("servers.crt", files.servers.cert_pem.bytes())
    (tmp_path / "token").write_text("secret")
    credentials = berth.tls_credentials(tmp_path / "servers.crt", token_file=tmp_path / "token")
    reviewer = FakeReviewer({"secret": User("me")}, {("me", right) for right in rights_in(ROOT / source)})

    h = await Harness(runtime_pod("p1", namespace="data"), RUN).start()
    secured = {"certificates": files.certificates(mutual=False), "access": access_control(reviewer, h.clock, h.log)}
    deadlines = CallDeadlines(clock=h.clock)
    server = build_server([ANY_PORT], h.service, h.inspector, h.metrics, deadlines=deadlines, **secured)
    await server.start()
    try:
        await PROGRAMS[source](str(server.addresses[0]), credentials)
    finally:
        await server.stop(0)
    h.pump()
    assert [item.assigned_name for item in h.service.state.items.values()] == ["p1"]
