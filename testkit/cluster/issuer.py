"""An OpenID Connect issuer on loopback that accepts each refresh token once."""

import base64
import json
import os
import ssl
from contextlib import asynccontextmanager

import trustme
from aiohttp import web

DISCOVERY = "/.well-known/openid-configuration"


def jwt(expiry, **claims):
    payload = base64.urlsafe_b64encode(json.dumps({"exp": expiry, **claims}).encode()).decode().rstrip("=")
    return f"secret.{payload}.signature"


EXPIRED, VALID = jwt(1), jwt(2**33)


def fake_kubectl(folder, monkeypatch, then="exit 1"):
    """Put a kubectl on the PATH that renews the token in the last file of KUBECONFIG. Return its log of calls."""
    folder.mkdir()
    script = f"""#!/bin/sh
        echo "$@" >> {folder}/calls
        file=${{KUBECONFIG##*:}}
        sed s/{EXPIRED}/{VALID}/ "$file" > {folder}/new && mv {folder}/new "$file"
        {then}
    """
    (folder / "kubectl").write_text(script)
    (folder / "kubectl").chmod(0o755)
    (folder / "calls").touch()
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)
    return folder / "calls"


class Issuer:
    """`refresh_token` is the one that it accepts next. Every other path is an API server that returns the token."""

    def __init__(self):
        self.ca, self.url = trustme.CA(), ""
        self.refresh_token, self.id_token = "secret-0", VALID
        self.posts = []
        """The Authorization header and the form of each refresh."""
        self.scripted = {}
        """Handlers by path that run first. One that returns None lets the usual response follow."""

    @property
    def config(self):
        """The settings of an auth provider whose ID token has expired."""
        return {
            "client-id": "berth",
            "idp-issuer-url": self.url,
            "idp-certificate-authority-data": base64.b64encode(self.ca.cert_pem.bytes()).decode(),
            "id-token": EXPIRED,
            "refresh-token": "secret-0",
        }

    async def handle(self, request):
        form = dict(await request.post())
        if request.method == "POST":
            self.posts.append((request.headers.get("Authorization"), form))
        response = await self.scripted[request.path]() if request.path in self.scripted else None
        if response is not None:
            return response
        if request.path == DISCOVERY:
            return web.json_response({"token_endpoint": f"{self.url}/token"})
        if request.path == "/token":
            return self._grant(form)
        return web.Response(text=request.headers.get("Authorization", ""))

    def _grant(self, form):
        if form["refresh_token"] != self.refresh_token:
            return web.json_response({"error": "invalid_grant", "error_description": str(form)}, status=400)
        grant = {"access_token": "secret", "id_token": self.id_token}
        grant["refresh_token"] = self.refresh_token = f"secret-{int(self.refresh_token[-1]) + 1}"
        return web.json_response(grant)


@asynccontextmanager
async def issuing():
    issuer, tls = Issuer(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    issuer.ca.issue_cert("127.0.0.1").configure_cert(tls)
    runner = web.ServerRunner(web.Server(issuer.handle))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        issuer.url = f"https://127.0.0.1:{runner.addresses[0][1]}"
        yield issuer
    finally:
        await runner.cleanup()
