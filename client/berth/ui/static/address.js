// Keeps the secret path of the pages out of the address bar, so that a link can be shared. See browser_check.py.
"use strict";

const SECRET_PATH = /^\/~[\w-]+/;
const pathOfThisPage = location.pathname.match(SECRET_PATH)?.[0];
// Unlike a cookie, localStorage belongs to one port. All tabs share it, so they follow a restart of `berth ui`.
const secretPath = () => localStorage.secretPath?.match(SECRET_PATH)?.[0] ?? "";
const withoutSecretPath = (url) => url.pathname.replace(SECRET_PATH, "") + url.search + url.hash;
const withSecretPath = (url) => location.origin + secretPath() + withoutSecretPath(url);
// The link of a what-if can be very long.
const scrollKey = `scroll ${withoutSecretPath(location).slice(0, 200)}`;

if (document.currentScript.hasAttribute("data-refused")) {
  // This is a shared link, a bookmark, a reload, or a step back in the history.
  if (secretPath() && secretPath() !== pathOfThisPage) {
    sessionStorage.wasRefused = "true";
    location.replace(withSecretPath(location));
  }
} else {
  localStorage.secretPath = pathOfThisPage;
  history.replaceState(null, "", location.origin + withoutSecretPath(location));
  addSecretPathToRequests();
  keepScrollPosition();
}

function addSecretPathToRequests() {
  addEventListener("submit", ({ target: form }) => (form.action = withSecretPath(new URL(form.action))));
  addEventListener("click", (event) => {
    const link = event.target.closest("a[href^='.']");
    const opensElsewhere = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
    if (!link || opensElsewhere) return;
    event.preventDefault();
    location.assign(withSecretPath(link));
  });
}

// The browser cannot restore the position itself, because it gets back to a page only through the refusal.
function keepScrollPosition() {
  addEventListener("pagehide", () => (sessionStorage[scrollKey] = scrollY));
  if (sessionStorage.wasRefused) addEventListener("DOMContentLoaded", () => scrollTo(0, sessionStorage[scrollKey] ?? 0));
  sessionStorage.removeItem("wasRefused");
}
