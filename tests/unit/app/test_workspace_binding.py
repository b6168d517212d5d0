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
    """Like an API server, it redirects a request that has an outdated hash. A generation's name is its hash."""

    indexed = served = ""
    downloads = 0

    async def request(self, method, path, seconds):
        if path == "/openapi/v3":
            url = f"/openapi/v3/{GROUP}?hash={self.indexed}"
            return Response(200, json.dumps({"paths": {GROUP: {"serverRelativeURL": url}}}).encode())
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
    for schemas.indexed in (indexed, "later", "later", "later"):
        await watch.check()
        assert BINDS_WORKSPACES.key in service.state.related
    assert schemas.downloads == want_downloads
