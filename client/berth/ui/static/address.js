// Keeps the secret path of the pages out of the address bar, so that a link can be shared. See browser_check.py.
"use strict";

const SECRET_PATH = /^\/~[\w-]+/;
const secretPath = location.pathname.match(SECRET_PATH)?.[0] ?? "";
const plainAddress = () => location.origin + location.pathname.replace(SECRET_PATH, "") + location.search + location.hash;
const addressBelow = (path) => plainAddress().replace(location.origin, location.origin + path);

if (document.currentScript.hasAttribute("data-refused")) {
  // This is a shared link or a bookmark. Unlike a cookie, localStorage belongs to one port.
  const known = localStorage.secretPath?.match(SECRET_PATH)?.[0];
  if (known && known !== secretPath) location.replace(addressBelow(known));
} else if (secretPath) {
  const hide = () => history.replaceState(null, "", plainAddress());
  // The server finds the path in the Referer of the next request.
  const show = () => history.replaceState(null, "", addressBelow(secretPath));
  localStorage.secretPath = secretPath;
  hide();
  addEventListener("pageshow", hide);
  addEventListener("submit", show);
  addEventListener("click", (event) => {
    const staysOnPage = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
    if (!staysOnPage && event.target.closest("a[href^='/'], a[href^='?']")) show();
  });
}
