"""What the test node's reader of the audit log counts as a refusal, on a real API server."""

import json
import socket
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

from testkit.cluster.processes import READY_SECONDS, unverified
from testkit.node.audit import AuditLog
from testkit.paths import ROOT

POLICY = ROOT / "testkit/node/config/audit-policy.yaml"


def webhook_flag(listener, folder: Path):
    """Make the API server ask this socket about each token that it does not know."""
    config = {
        "clusters": [{"name": "hook", "cluster": {"server": f"http://127.0.0.1:{listener.getsockname()[1]}"}}],
        "contexts": [{"name": "hook", "context": {"cluster": "hook"}}],
        "current-context": "hook",
    }
    (folder / "webhook.json").write_text(json.dumps(config))
    return f"--authentication-token-webhook-config-file={folder / 'webhook.json'}"


def test_a_client_that_hangs_up_is_not_refused(bare_cluster_of, tmp_path):
    """A missing right and a rejected token are refusals, also after that."""
    with socket.create_server(("127.0.0.1", 0)) as webhook:
        webhook.settimeout(READY_SECONDS)
        flags = f"--audit-policy-file={POLICY}", f"--audit-log-path={tmp_path / 'audit'}"
        cluster = bare_cluster_of("1.38", flags=(*flags, webhook_flag(webhook, tmp_path)))
        audit = AuditLog(tmp_path / "audit", cluster.apiserver.log)

        def send(token):
            client = HTTPSConnection(cluster.url.removeprefix("https://"), context=unverified())
            client.request("GET", "/api/v1/pods", headers={"Authorization": f"Bearer {token}"})
            return closing(client)

        def refused_once_audited(codes):
            cluster.apiserver.wait_until(lambda: [each.code for each in audit.requests()] == codes)
            return [refusal.split()[0] for refusal in audit.refusals()]

        with send("still-being-checked"):
            review, _ = webhook.accept()
        with review:
            assert refused_once_audited([401]) == []

    with send(cluster.tokens["nobody"]):
        assert refused_once_audited([401, 403]) == ["403"]
    with send("unknown"):
        assert refused_once_audited([401, 403, 401]) == ["403", "401", "401"]
