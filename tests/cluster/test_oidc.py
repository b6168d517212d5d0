"""Berth and the real kubectl refresh the same OIDC login."""

import asyncio
import subprocess
from pathlib import Path

import pytest
import yaml

from berth_server.kube.client.credentials import Source
from testkit.cluster.issuer import EXPIRED, VALID, issuing
from testkit.cluster.kubeconfigs import kubeconfig

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("in_form", [False, True], ids=["client in the header", "client in the form"])
@pytest.mark.parametrize("more", [{}, {"client-secret": "a b:c/é"}], ids=["public client", "client secret"])
async def test_berth_and_kubectl_take_turns(tools, tmp_path, more, in_form):
    """Each continues with the token that the other saved, and both send the same requests."""

    async def kubectl():
        command = [tools.kubectl, "--kubeconfig", str(path), "get", "--raw", "/me"]
        done = await asyncio.to_thread(
            subprocess.run, command, env={"HOME": str(tmp_path)}, capture_output=True, text=True, check=False
        )
        return done.stdout or done.stderr

    async def berth():
        return (await Source(str(path), like_kubectl=True).read()).authorization

    async with issuing() as issuer:
        issuer.wants_client_in_form = in_form
        cluster = {"server": issuer.url, "certificate-authority-data": issuer.config["idp-certificate-authority-data"]}
        user = {"auth-provider": {"name": "oidc", "config": issuer.config | more}}
        path, requests = Path(kubeconfig(tmp_path, cluster, jane=user)), []
        for turn, client in enumerate((kubectl, berth, kubectl), 1):
            assert await client() == f"Bearer {VALID}"
            text = await asyncio.to_thread(path.read_text)
            saved = yaml.safe_load(text)["users"][0]["user"]["auth-provider"]["config"]
            assert saved == issuer.config | more | {"id-token": VALID, "refresh-token": f"secret-{turn}"}
            requests.append([(header, form | {"refresh_token": ""}) for header, form in issuer.posts])
            issuer.posts.clear()
            await asyncio.to_thread(path.write_text, text.replace(VALID, EXPIRED))
    assert requests[0] == requests[1] == requests[2]
