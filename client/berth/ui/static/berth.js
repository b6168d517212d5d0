// Refreshes the page, and shows the loading and disconnected states. Every page also works without this script.
"use strict";

const root = document.documentElement;
if (localStorage.theme) root.dataset.theme = localStorage.theme;

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const theme = (root.dataset.theme || system) === "dark" ? "light" : "dark";
  root.dataset.theme = theme;
  if (theme === system) localStorage.removeItem("theme");
  else localStorage.theme = theme;
}

function showLoading() {
  for (const button of document.querySelectorAll("[data-busy]")) button.dataset.idle = button.textContent;
  addEventListener("beforeunload", () => root.classList.add("loading"));
  addEventListener("submit", ({ submitter }) => {
    if (submitter?.dataset.busy) submitter.textContent = submitter.dataset.busy;
  });
  addEventListener("pageshow", () => {
    root.classList.remove("loading");
    for (const button of document.querySelectorAll("[data-busy]")) button.textContent = button.dataset.idle;
  });
}

// Keeps what was typed into the what-if form while this browser tab is open, and hides a result that it did not give.
// Each link that fills in the form has a draft of its own. The empty form gets the latest manifest that was typed
// anywhere, which a link to an example or to a drain does not replace.
function keepDraft(form) {
  const LATEST = "draft ";
  const fields = [...form.querySelectorAll("[name]")];
  const [manifest] = fields;
  const typed = () => JSON.stringify(fields.map((field) => field.value));
  const valuesOf = (draftKey) => JSON.parse(sessionStorage[draftKey] ?? "[]");
  const isEdited = (field) => field.value !== field.defaultValue;
  const key = form.dataset.origin === "link" ? `draft ${location.search}` : LATEST;
  const noLink = document.getElementById("no-link");
  let hasOwnManifest = key === LATEST || valuesOf(LATEST)[0] === manifest.value;

  function showState() {
    form.parentElement.classList.toggle("edited", fields.some(isEdited));
    noLink.hidden = typed() !== sessionStorage.sentWithoutLink;
  }

  function restore() {
    if (form.dataset.origin !== "post") valuesOf(key).forEach((value, index) => (fields[index].value = value));
    showState();
  }

  function save() {
    showState();
    sessionStorage[key] = typed();
    hasOwnManifest ||= isEdited(manifest);
    if (hasOwnManifest) sessionStorage[LATEST] = typed();
  }

  // The draft of a link is kept until its answer has arrived.
  const withoutSpaces = (text) => text?.replaceAll(" ", ""); // the server trims the fields
  const isAnswer = withoutSpaces(sessionStorage[sessionStorage.sentFrom]) === withoutSpaces(typed());
  if (isAnswer && sessionStorage.sentFrom !== LATEST) {
    sessionStorage.removeItem(sessionStorage.sentFrom);
    sessionStorage.removeItem("sentFrom");
  }
  if (form.dataset.origin === "post") sessionStorage.sentWithoutLink = typed();

  restore();
  addEventListener("pageshow", restore); // a step back can show the page as it was left
  form.addEventListener("input", save);
  form.addEventListener("reset", () => setTimeout(save)); // the event comes before the change
  form.addEventListener("submit", () => {
    save();
    sessionStorage.sentFrom = key;
  });
}

// Replaces the content, and keeps the keyboard focus and the scroll position of tables.
function replace(live, fresh) {
  const focused = live.contains(document.activeElement) ? document.activeElement : null;
  const same = (each) => (focused.id ? each.id === focused.id : each.href === focused.href);
  const likeFocused = () => (focused ? [...live.querySelectorAll("a, [id]")].filter(same) : []);
  const position = likeFocused().indexOf(focused); // several links can have one target
  const offsets = [...live.querySelectorAll(".scroll")].map((each) => each.scrollLeft);
  live.replaceChildren(...fresh.childNodes);
  live.querySelectorAll(".scroll").forEach((each, index) => (each.scrollLeft = offsets[index] ?? 0));
  const targets = likeFocused();
  (targets[position] ?? targets.at(-1))?.focus({ preventScroll: true });
}

// A suspended `berth ui` still accepts connections, so a refresh neither ends nor fails.
const SLOW_REFRESH_SECONDS = 10;

function follow(live, pulse, offline) {
  const startedWithError = document.getElementById("problem") !== null;
  let shown = live.innerHTML;
  let readAt = Date.now() - live.dataset.age * 1000;
  let problem = "";
  let isPaused = false;
  let isPressing = false;

  function showState() {
    const age = Math.round((Date.now() - readAt) / 1000);
    const state = isPaused ? "paused" : problem || startedWithError ? "lost" : "live";
    const words = { paused: "Paused", lost: problem ? "Out of date" : "Retrying", live: "Live" };
    pulse.className = `pulse ${state}`;
    pulse.textContent = words[state] + (age > 5 && !startedWithError ? `, ${age} s old` : "");
    live.classList.toggle("stale", problem !== "");
    offline.hidden = !problem;
    if (offline.textContent !== problem) offline.textContent = problem;
  }

  // Returns the seconds until the next refresh.
  async function refresh() {
    let text;
    try {
      const response = await fetch(withSecretPath(location), { headers: { "X-Berth-Refresh": "1" } });
      text = await response.text();
      if (!response.ok) {
        problem = `Disconnected. ${text}`;
        return 5;
      }
    } catch {
      problem = "Disconnected: berth ui has stopped. Start it again, and open the URL that it prints.";
      return 5;
    }
    const page = new DOMParser().parseFromString(text, "text/html");
    const fresh = page.getElementById("live");
    const wait = Number(fresh.dataset.wait ?? 2);
    if (page.getElementById("problem")) {
      const reason = `${page.querySelector("#problem h1").textContent}. ${page.getElementById("reason").textContent}`;
      problem = startedWithError ? "" : reason;
    } else if (startedWithError) {
      location.replace(withSecretPath(location));
    } else {
      problem = "";
      // A browser drops a click if the link is replaced between the press and the release.
      if (isPaused || isPressing || isSelecting()) return wait;
      readAt = Date.now() - fresh.dataset.age * 1000;
      if (fresh.innerHTML !== shown) {
        shown = fresh.innerHTML;
        replace(live, fresh);
      }
    }
    return wait;
  }

  function isSelecting() {
    const selection = getSelection();
    return !selection.isCollapsed && live.contains(selection.anchorNode);
  }

  async function tick() {
    const slow = setTimeout(() => (problem ||= "Waiting for berth ui to answer."), SLOW_REFRESH_SECONDS * 1000);
    const wait = isPaused || document.hidden ? 0.5 : await refresh();
    clearTimeout(slow);
    showState();
    setTimeout(tick, wait * 1000);
  }

  for (const type of ["pointerdown", "pointermove", "pointerup", "pointercancel"]) {
    addEventListener(type, ({ buttons }) => (isPressing = buttons !== 0));
  }
  pulse.addEventListener("click", () => {
    isPaused = !isPaused;
    showState();
  });
  showState();
  setInterval(showState, 1000);
  setTimeout(tick, live.dataset.wait * 1000);
}

// A snapshot's page does not refresh, so its age is counted here.
function countAge(label) {
  const readAt = Date.now() - label.dataset.age * 1000;
  setInterval(() => {
    const minutes = Math.floor((Date.now() - readAt) / 60_000);
    if (minutes) label.textContent = `Read ${minutes < 120 ? `${minutes}m` : `${Math.floor(minutes / 60)}h`} ago`;
  }, 10_000);
}

addEventListener("DOMContentLoaded", () => {
  const [live, pulse, offline, age] = ["live", "pulse", "offline", "age"].map((id) => document.getElementById(id));
  document.getElementById("theme").addEventListener("click", switchTheme);
  // A choice with the mouse applies at once. With the keyboard, arrow keys pass through the options, so it does not.
  let usesPointer = false;
  addEventListener("pointerdown", () => (usesPointer = true));
  addEventListener("keydown", () => (usesPointer = false));
  addEventListener("change", ({ target }) => usesPointer && target.matches("select") && target.form.requestSubmit());
  showLoading();
  document.querySelectorAll("form.scenario").forEach(keepDraft);
  if (age) countAge(age);
  if (pulse) follow(live, pulse, offline);
});
