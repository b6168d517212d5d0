"""Who may see the pages, and what a page may do."""

import re
import socket
import sys
from pathlib import Path
from urllib.parse import urljoin

import aiohttp
import pytest
from yarl import URL

from berth.cli.failures import CliError
from berth.extras import INSTALL
from berth.ui import server
from berth.ui.pages.what_if import link
from testkit.cli import berth
from testkit.paths import QUICKSTART
from testkit.ui import markup

REFUSED = {
    "foreign host": {"Host": "example.com"},
    "foreign host with the port": {"Host": "127.0.0.1.example.com:{port}"},
    "other port": {"Host": "127.0.0.1:1"},
    "foreign origin": {"Origin": "https://example.com"},
    "origin of another local port": {"Origin": "http://127.0.0.1:1"},
    "opaque origin": {"Origin": "null"},
    "embedded by a local site": {"Sec-Fetch-Site": "same-site", "Sec-Fetch-Dest": "image"},
    "no token": {"Cookie": ""},
    "wrong token": {"Cookie": "berth-ui=wrong"},
    "token that is not ASCII": {"Cookie": 'berth-ui="\\351"'},
}
ADMITTED = {
    "plain": {},
    "localhost": {"Host": "localhost:{port}", "Origin": "http://localhost:{port}"},
    "a link on another site": {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "document"},
}


async def test_only_the_own_browser_is_admitted(serve):
    site = await serve()
    (cookie,) = site.http.cookie_jar
    own = {"Cookie": f"berth-ui={cookie.value}"}
    async with aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()) as http:
        for name, changes in (REFUSED | ADMITTED).items():
            headers = own | {key: value.format(port=site.url.port) for key, value in changes.items()}
            for method, path in (("GET", "/groups"), ("POST", "/what-if")):
                async with http.request(method, site.pages + path, headers=headers, allow_redirects=False) as response:
                    assert (response.status == 403) == (name in REFUSED), (name, path)
                    policy = response.headers["Content-Security-Policy"]
                    assert policy.startswith("default-src 'none'")
                    assert "unsafe" not in policy


async def test_the_token_becomes_a_cookie_and_leaves_the_url(serve):
    site = await serve()
    token = site.url.query["token"]
    async with aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()) as http:
        for path in ("/waiting", "//example.com"):
            async with http.get(f"{site.url.origin()}{path}?a=b&token={token}", allow_redirects=False) as response:
                assert response.headers["Location"] == f"{site.pages}{path}?a=b"
                assert "HttpOnly" in response.headers["Set-Cookie"]
        for url, headers in ((site.url.with_query(token=token[1:]), {}), (site.url, {"Host": "example.com"})):
            async with http.get(url, headers=headers, allow_redirects=False) as response:
                assert (response.status, "Set-Cookie" in response.headers) == (403, False)


async def test_the_cookie_goes_to_no_path_that_another_server_can_know(serve):
    site = await serve()
    for path in ("/", "/waiting", "/static/berth.js", "/~", "/~guess/"):
        assert not site.http.cookie_jar.filter_cookies(URL(f"http://127.0.0.1:1{path}")), path
    assert URL(site.pages).path not in await site.html("/waiting")


@pytest.mark.parametrize("path", ["/waiting", "/~guess/waiting"])
async def test_a_request_without_the_secret_path_does_not_learn_it(serve, path):
    site = await serve()
    headers = {"Referer": f"{site.pages}/groups", "Accept": "text/html"}
    async with site.http.get(f"{site.url.origin()}{path}", headers=headers) as response:
        assert response.status == 403
        assert URL(site.pages).path not in f"{response.url}{await response.text()}"


@pytest.mark.parametrize("path", ["/", "/what-if", "/pods/shop/forecast", "/no/such/page/at/all"])
async def test_links_and_forms_stay_below_the_secret_path_without_a_script(serve, path):
    site = await serve()
    async with site.http.get(site.pages + path) as response:
        targets = re.findall(r'(?:href|action)="(?!/static/|#)([^"]*)"', await response.text())
    addresses = {urljoin(site.pages + path, target) for target in targets}
    assert f"{site.pages}/waiting" in addresses
    assert [each for each in addresses if not each.startswith(f"{site.pages}/")] == []


@pytest.mark.parametrize(
    ("page", "want"),
    [("/runs?phase=Pending", "/runs?phase=Pending"), ("/reload", "/"), ("https://example.com/", "/"), ("", "/")],
)
async def test_reload_returns_to_its_page_and_to_no_other_site(serve, page, want):
    site = await serve()
    async with site.http.post(f"{site.pages}/reload", data={"page": page}, allow_redirects=False) as response:
        assert response.headers["Location"] == site.pages + want


def test_the_browser_gets_the_token_through_a_private_file(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    with server._private_link_to("http://127.0.0.1:1/?token=secret") as argument:
        page = Path(URL(argument).path)
        assert "secret" not in argument
        assert "token=secret" in page.read_text()
        assert page.parent.stat().st_mode & 0o077 == 0
    assert not list(tmp_path.iterdir())


@pytest.mark.costly
async def test_markup_is_text_and_nothing_is_inline(serve, tmp_path):
    site = await serve(markup.write(tmp_path / "cluster.json"))
    for name, path in markup.PATHS.items():
        status = 404 if name == "not-found" else 200
        assert markup.MARKUP in await site.text(path, status), name
        html = await site.html(path, status)
        assert "<img src=x" not in html, name
        assert not re.search(r"<style|\sstyle=|<script>|(?:src|href)=\"(?:https?:|//)", html), name


async def test_a_manifest_cannot_name_a_file(serve, tmp_path):
    site = await serve()
    secret = tmp_path / "secret.yaml"
    secret.write_text("kind: Pod\napiVersion: v1\nmetadata: {name: classified}\nspec: {containers: [{name: c}]}\n")
    for manifest in (
        str(secret),
        str(tmp_path),
        f"file://{secret}",
        f"!include {secret}",
        f"!!python/object/apply:builtins.open [{secret}]",
        f"apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\nresources: [{secret}]",
    ):
        text = await site.text(link({"manifest": manifest}))
        assert "Cannot simulate this" in text
        assert "classified" not in text


def test_it_listens_on_loopback_and_avoids_a_busy_port(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as busy:
        port = busy.getsockname()[1]
        monkeypatch.setattr(server, "DEFAULT_PORT", port)
        with server.listen(None) as other:
            assert other.getsockname()[0] == "127.0.0.1"
            assert other.getsockname()[1] != port
        with pytest.raises(CliError, match="choose another with --port"):
            server.listen(port)


@pytest.mark.parametrize("arguments", [("ui", "--cluster", str(QUICKSTART)), ("demo", "--ui")], ids=["ui", "demo"])
def test_a_missing_extra_is_named(monkeypatch, arguments):
    monkeypatch.delitem(sys.modules, "berth.ui.server")
    monkeypatch.setitem(sys.modules, "aiohttp", None)
    result = berth(*arguments)
    assert result.stderr == f"error: this needs the extra [ui]: {INSTALL}\n"
