"""Admits only requests from the user's own browser, and sets the security headers of every response.

`berth ui` listens on loopback, but reads the cluster with the user's credentials. Other users of the machine, and other
sites that are open in the browser, can reach that port too.
"""

import secrets
from collections.abc import Awaitable, Callable
from typing import Final

from aiohttp import web

HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    # With `no-referrer`, a browser would send `Origin: null` with a form.
    "Referrer-Policy": "same-origin",
    "Cache-Control": "no-store",
}
START: Final = "/start"
"""The path to which the printed URL redirects. Its handler chooses the first page."""
_LOG_IN: Final = "Open the URL that `berth ui` printed in the terminal. Links then work in this browser.\n"


class BrowserCheck:
    """Checks the Host header against DNS rebinding, the Origin header against other sites, and the token.

    The token of the printed URL is exchanged for a cookie, so that links to pages contain no secret.
    """

    def __init__(self, port: int) -> None:
        self.token = secrets.token_urlsafe(24)
        # A browser leaves the default port 80 out of the Host header.
        self._allowed_hosts = {f"{name}:{port}".removesuffix(":80") for name in ("127.0.0.1", "localhost")}
        # Browsers do not separate cookies by port.
        self._cookie_name = f"berth-ui-{port}"

    @web.middleware
    async def check(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        """Refuse the request, or pass it on."""
        host = request.headers.get("Host", "")
        if host not in self._allowed_hosts:
            raise web.HTTPForbidden(text="The Host header must be 127.0.0.1 or localhost, with the port.\n")
        own_origin = f"http://{host}"
        if _is_from_another_site(request, own_origin):
            raise web.HTTPForbidden(text="Requests from other sites are refused.\n")

        if request.method == "GET" and self._is_token(request.query.get("token", "")):
            raise self._redirect_with_cookie(request, own_origin)
        if not self._is_token(request.cookies.get(self._cookie_name, "")):
            raise web.HTTPForbidden(text=_LOG_IN)
        return await handler(request)

    def _redirect_with_cookie(self, request: web.Request, own_origin: str) -> web.HTTPSeeOther:
        """Return a redirect to the same page, which moves the token from the URL into a cookie."""
        path = request.rel_url.without_query_params("token").raw_path_qs
        target_path = START if path == "/" else path
        # The target is absolute, so that a path such as //example.com cannot lead to another site.
        redirect = web.HTTPSeeOther(f"{own_origin}{target_path}")
        redirect.set_cookie(self._cookie_name, self.token, httponly=True, samesite="Lax")
        return redirect

    def _is_token(self, given: str) -> bool:
        # `compare_digest` raises an error for a string that is not ASCII.
        return given.isascii() and secrets.compare_digest(given, self.token)


def _is_from_another_site(request: web.Request, own_origin: str) -> bool:
    """Whether another site makes the request itself. A user who follows a link from another site does not count."""
    if request.headers.get("Origin", own_origin) != own_origin:
        return True
    is_foreign = request.headers.get("Sec-Fetch-Site") in ("cross-site", "same-site")
    # A page is embedded if it is loaded as a frame, an image or a script.
    is_embedded = request.headers.get("Sec-Fetch-Dest", "document") != "document"
    return is_foreign and is_embedded


async def add_headers(_request: web.Request, response: web.StreamResponse) -> None:
    """Set the security headers."""
    response.headers.update(HEADERS)
