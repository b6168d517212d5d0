"""The marker follows kruntimes' schema, also after the API server's index of schemas has disagreed with that schema."""

import itertools
import json

import pytest

from berth_server.app.workspace_binding import WorkspaceBindingWatch
from berth_server.kinds.run.workspace import BINDS_WORKSPACES
from berth_server.kube.client.exchange import Response
from testkit.harness import Harness

GROUP = "apis/kruntimes.io/v1alpha1"
GENERATIONS = {"earlier": {}, "later": {"boundPodUID": {}}}


class Schemas:
    """Like an API server, it redirects a request that has an outdated hash. A generation's name is its hash.

    The URL in the index has the prefix of a proxy.
    """

    indexed = served = ""
    is_down = False
    downloads = 0

    async def request(self, method, path, seconds):
        if self.is_down:
            return Response(503, b"")
        if path == "/openapi/v3":
            url = f"/clusters/a/openapi/v3/{GROUP}?hash={self.indexed}"
            paths = {GROUP: {"serverRelativeURL": url}} if self.indexed else {}
            return Response(200, json.dumps({"paths": paths}).encode())
        if not path.startswith(f"/openapi/v3/{GROUP}"):
            return Response(404, b"")
        if path.removeprefix(f"/openapi/v3/{GROUP}") not in ("", f"?hash={self.served}"):
            return Response(301, b"")
        self.downloads += 1
        workspace = {"properties": {"status": {"properties": GENERATIONS[self.served]}}}
        schemas = {"io.kruntimes.v1alpha1.PersistentWorkspace": workspace}
        return Response(200, json.dumps({"components": {"schemas": schemas}}).encode())


@pytest.mark.parametrize("last", GENERATIONS)
async def test_the_marker_is_right_once_the_index_and_the_schema_agree(last):
    moments = list(itertools.product(GENERATIONS, repeat=2))
    for history in itertools.product(moments, repeat=2):
        service, schemas = Harness().service, Schemas()
        watch = WorkspaceBindingWatch(service, schemas)
        for schemas.indexed, schemas.served in (*history, (last, last)):
            await watch.check()
        assert (BINDS_WORKSPACES.key in service.state.related) == (last == "later"), history


@pytest.mark.parametrize(("indexed", "want_downloads"), [("later", 1), ("earlier", 2)], ids=["current", "lagging"])
async def test_the_first_check_reads_the_schema_and_later_checks_only_the_index(indexed, want_downloads):
    service, schemas = Harness().service, Schemas()
    watch = WorkspaceBindingWatch(service, schemas)
    schemas.served = "later"
    for schemas.indexed in (indexed, "later", "", "later"):  # "" is an API server that has just started
        await watch.check()
        assert BINDS_WORKSPACES.key in service.state.related
    assert schemas.downloads == want_downloads


@pytest.mark.parametrize(("outages", "want"), [((True, True), 1), ((False, True), 0)], ids=["at first", "later"])
async def test_an_outage_is_reported_only_before_the_first_read_and_once(outages, want):
    harness, schemas = Harness(), Schemas()
    watch = WorkspaceBindingWatch(harness.service, schemas)
    schemas.indexed = schemas.served = "later"
    for schemas.is_down in outages:
        await watch.check()
    assert len(harness.log.lines) == want
