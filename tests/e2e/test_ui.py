"""`berth ui` in headless Chromium. The tests share one browser."""

import json
import signal
from random import Random
from urllib.parse import urlsplit

import pytest
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.common.by import By

import berth
from berth.ui import server
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster
from testkit.cli import berth as run_berth
from testkit.e2e.process import ANY_PORT, process, serving
from testkit.paths import QUICKSTART, ROOT
from testkit.pods import node_json, pod_json
from testkit.ui import gangs, markup
from testkit.ui.browser import chromium, ui

pytestmark = pytest.mark.programs
PAGES = {
    "/?kind=Pod": "rack-a1",
    "/?kind=Run": "StaleHeartbeat",
    "/waiting": "insufficient cpu",
    "/pods/shop/forecast": "requests of at most 4 cpu",
    "/groups": "solver",
    "/podgroups/lab/solver": "needs 4 members in one rack",
    "/what-if": "Would it fit?",
    "/decisions": "Reserved",
}


@pytest.fixture(scope="module")
def shared():
    with chromium() as started:
        yield started


@pytest.fixture
def browser(shared):
    shared.emulate(1280, 900)
    shared.errors()
    yield shared
    shared.driver.get("about:blank")


# xdist would start a browser and a demo in each worker that gets a test, so one test visits the demo.
def test_the_demo(browser):
    with ui("demo", "--ui", "--listen", ANY_PORT) as demo:
        every_page_works_at_a_narrow_width(browser, demo)
        a_deep_link_restores_the_view(browser, demo)
        the_keyboard_reaches_the_theme_and_the_content(browser, demo)
        assert browser.errors() == []
        a_what_if_can_be_typed_and_shared(browser, demo)
        (refusal,) = browser.errors()  # the shared link lacks the secret path, which the browser then adds
        assert "403" in refusal
        a_link_without_secrets_opens_after_the_login(browser, demo)


def a_link_without_secrets_opens_after_the_login(browser, demo):
    browser.driver.execute_script("localStorage.clear()")
    browser.driver.get(f"{demo.origin}/groups")
    assert "Open the URL" in browser.text("body")
    with server._private_link_to(demo.url) as file:
        browser.driver.get(file)
        browser.until(browser.text)
    for path in ("/groups", "/~of-a-colleague/groups"):
        browser.driver.get(demo.origin + path)
        browser.until(lambda: "solver" in browser.text())
        assert browser.driver.current_url == f"{demo.origin}/groups"


def every_page_works_at_a_narrow_width(browser, demo):
    browser.emulate(380, 800)
    for path, phrase in PAGES.items():
        browser.open(demo, path)
        browser.until(lambda phrase=phrase: phrase in browser.text())
        assert browser.driver.execute_script("return document.documentElement.scrollWidth") <= 380, path
    browser.emulate(1280, 900)


def a_deep_link_restores_the_view(browser, demo):
    path = "/?by=topology.kubernetes.io/zone&resource=memory&domain=zone-b&name=worker-6"
    browser.open(demo, "/what-if")  # any other page would refresh itself without the cookie
    browser.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
    browser.open(demo, path)
    assert browser.driver.current_url == demo.origin + path
    assert (browser.texts(".domain h3"), browser.texts(".details h2")) == (["zone-b"], ["worker-6"])
    assert browser.driver.find_element(By.NAME, "resource").get_property("value") == "memory"


def a_what_if_can_be_typed_and_shared(browser, demo):
    browser.open(demo, "/what-if")
    container = "{name: c, image: i, resources: {requests: {cpu: 4}}}"
    manifest = f"apiVersion: v1\nkind: Pod\nmetadata: {{name: p}}\nspec: {{containers: [{container}]}}"
    browser.driver.find_element(By.NAME, "manifest").send_keys(manifest)
    browser.driver.find_element(By.NAME, "drain").send_keys("worker-3")
    browser.driver.find_element(By.NAME, "add").send_keys("3", Keys.ENTER)
    browser.until(lambda: "Pod default/p: fits" in browser.text(".outcome"))
    assert browser.texts(".tile.gets")
    assert sorted(browser.texts(".tile .state")) == ["Drained", "New", "New", "New", "Overcommitted"]
    browser.driver.get(browser.driver.current_url)
    assert browser.driver.find_element(By.NAME, "manifest").get_property("value") == manifest


def the_keyboard_reaches_the_theme_and_the_content(browser, demo):
    def background():
        return browser.driver.execute_script("return getComputedStyle(document.body).backgroundColor")

    browser.open(demo, "/groups")
    light = background()
    browser.driver.find_element(By.ID, "theme").send_keys(Keys.ENTER)
    browser.open(demo, "/groups")
    assert background() != light
    ActionChains(browser.driver).send_keys(Keys.TAB, Keys.ENTER).perform()
    browser.until(lambda: browser.driver.switch_to.active_element.tag_name == "main")
    ActionChains(browser.driver).send_keys(Keys.TAB, "shop", Keys.ENTER).perform()
    browser.until(lambda: "No groups" in browser.text())


def test_a_page_follows_the_server_and_survives_its_absence(browser, sockets):
    address = f"unix://{sockets}/s"
    flags = ("--cluster", str(QUICKSTART), "--listen", address, "--metrics-listen", "off", "--driver", "off")
    with process(*flags) as server:
        server.until_serving()
        with ui("ui", "--server", address, "--timeout", "60s") as served:
            browser.open(served, "/decisions")
            assert "No decisions yet" in browser.text()
            browser.driver.execute_script("window.isSamePage = true")
            with berth.SyncClient(address, deadline=60) as client:
                uid = client.list_pods(namespace="shop", names=["db-0"]).pods[0].key.uid
                client.plan(berth.pod("db-0", namespace="shop", uid=uid))
            browser.until(lambda: "shop/db-0 Pod Reserved on worker-6" in browser.text())

            browser.driver.execute_script("getSelection().selectAllChildren(document.getElementById('live'))")
            server.close()
            browser.until(lambda: "No answer from Berth" in browser.text("#offline"))
            assert "shop/db-0" in browser.text(".stale")
            assert browser.text("#pulse").startswith("Out of date")

            with process(*flags) as again:
                again.until_serving()
                # The selection holds back the new content, but not the end of the warning.
                browser.until(lambda: not browser.text("#offline"))
                assert "shop/db-0" in browser.driver.execute_script("return getSelection().toString()")
                browser.driver.execute_script("getSelection().empty()")
                browser.until(lambda: "the leader changed" in browser.text())
                assert browser.driver.execute_script("return window.isSamePage")
                assert browser.errors() == []
    browser.until(lambda: "berth ui has stopped" in browser.text("#offline"))


def cluster_file(folder, *objects):
    path = folder / "cluster.json"
    path.write_text(json.dumps({"kind": "List", "items": objects}))
    return path


def test_waiting_leads_to_every_rack_of_the_group_that_does_not_fit(browser, tmp_path):
    with ui("ui", "--cluster", str(cluster_file(tmp_path, *gangs.nested()))) as served:
        browser.open(served, "/waiting?namespace=ns")
        browser.click("Show what each domain lacks")
        assert browser.driver.current_url == f"{served.origin}/podgroups/ns/workers?tab=waiting&namespace=ns"
        assert browser.text("h1") == "workers"
        assert browser.texts(".domain h3") == ["b1", "a1", "a2", "b2"]
        assert browser.texts(".tree .badge") == ["Unschedulable", "Waits for its parent", "Unschedulable"]
        workers = ".tree ul > li:last-child"
        assert browser.texts(f"{workers} tbody th") == ["b1 in b", "a1 in a", "a2 in a", "b2 in b"]
        assert "with driver placed first" in browser.text(f"{workers} thead").lower()


def test_a_reservation_that_was_released_is_not_shown_as_placed(browser):
    with serving("--driver", "off") as (_, address), ui("ui", "--server", address, "--timeout", "60s") as served:
        with berth.SyncClient(address, deadline=60) as client:
            for key in (pod.key for pod in client.list_pods(namespace="shop", names=["db-0", "forecast"]).pods):
                plan = client.plan(berth.pod(key.name, namespace="shop", uid=key.uid))
                if plan.HasField("reserved"):
                    client.release(plan.reserved.id)
        browser.open(served, "/decisions")
        assert (browser.texts(".badge.idle"), browser.texts(".badge.bad")) == (["Reserved"], ["Unschedulable"])
        assert browser.texts(".badge.good") == []


def test_the_map_tells_an_empty_label_from_none_and_nearly_full_from_full(browser, tmp_path):
    role = "node-role.kubernetes.io/worker"
    nodes = [node_json("n1", cpu="3990m", labels={role: ""}), node_json("n2", cpu="1930m")]
    pods = [pod_json("a", cpu="3900m", on="n1"), pod_json("b", cpu="1990m", on="n2")]
    with ui("ui", "--cluster", str(cluster_file(tmp_path, *nodes, *pods))) as served:
        for card, tile in (("With the label", "n1 3.9/3.99"), ("Without the label", "n2 1.99/1.93 Overcommitted")):
            browser.open(served, f"/?by={role}&resource=cpu")
            assert browser.texts(".domain h3") == ["With the label, no value", "Without the label"]
            assert "of 1 domain" in browser.text(".stats")
            browser.click(card)
            assert browser.texts(".tile") == [tile]
            assert card in browser.text(".section-head h2")


def test_what_was_typed_into_the_what_if_stays(browser):
    typed = {
        "manifest": "\n# draft\nkind: <b>",
        "add": "2",
        "like": "worker-1",
        "drain": "worker-2",
        "namespace": "x",
    }

    def form():
        return {name: browser.driver.find_element(By.NAME, name).get_property("value") for name in typed}

    with ui("ui", "--cluster", str(QUICKSTART)) as served:
        browser.open(served, "/what-if")
        for name, value in typed.items():
            browser.driver.find_element(By.NAME, name).send_keys(value)
        for clicks in (["Reload"], ["Cluster", "What if"], ["Simulate", "Cluster", "What if"], ["Simulate"]):
            for text in clicks:
                browser.click(text)
            assert form() == typed, clicks

        browser.driver.find_element(By.NAME, "add").send_keys("0")  # an edit of a form that came from its link
        browser.click("Reload")
        assert form() == typed | {"add": "20"}
        browser.click("Cluster")
        browser.driver.back()
        browser.until(lambda: form() == typed | {"add": "20"})

        browser.open(served, "/what-if?drain=worker-3")
        assert form() == dict.fromkeys(typed, "") | {"drain": "worker-3"}


def simulate(browser, manifest):
    browser.driver.execute_script("document.querySelector('textarea').value = arguments[0]", manifest)
    browser.click("Simulate")


def pod_manifest(name, padding_bytes=0):
    """The padding is random, so that the link cannot compress it."""
    padding = Random(name).randbytes(padding_bytes // 2).hex()
    return (
        f"# {padding}\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{containers: [{{name: c}}]}}}}"
    )


@pytest.mark.parametrize("size", [14_000, 100_000], ids=["a long link", "too long for a link"])
def test_a_large_what_if_can_be_repeated_and_reloaded(browser, size):
    with ui("ui", "--cluster", str(QUICKSTART)) as served:
        browser.open(served, "/what-if")
        for name in ("first", "second", "third"):
            simulate(browser, pod_manifest(name, size))
            assert f"Pod default/{name}: fits" in browser.text(".outcome")
        address = browser.driver.current_url
        browser.click("Reload")
        assert (browser.text("h1"), browser.driver.current_url) == ("What if", address)
        assert "/~" not in address
        assert typed_into(browser, "manifest") == pod_manifest("third", size)
        has_link = "?" in address
        assert (bool(browser.text(".outcome")), bool(browser.text("#no-link"))) == (has_link, not has_link)


def typed_into(browser, name):
    return browser.driver.find_element(By.NAME, name).get_property("value")


@pytest.mark.parametrize("is_sent", [False, True], ids=["edited", "simulated"])
def test_a_what_if_from_a_link_leaves_the_pasted_manifest(browser, is_sent):
    with ui("ui", "--cluster", str(QUICKSTART)) as served:
        browser.open(served, "/what-if")
        browser.driver.find_element(By.NAME, "manifest").send_keys("# mine")
        browser.open(served, "/?kind=Pod&name=worker-3")
        browser.click("Simulate a drain")
        browser.driver.find_element(By.NAME, "add").send_keys("1")
        if is_sent:
            browser.click("Simulate")
            browser.driver.back()
            # The browser may show the page as it was left, or load it again.
            browser.until(lambda: browser.driver.current_url == f"{served.origin}/what-if?drain=worker-3")
            browser.until(lambda: bool(browser.text(".outcome")) == (typed_into(browser, "add") == ""))
        browser.driver.back()
        browser.until(lambda: browser.text("h1") == "Cluster")
        browser.driver.back()
        browser.until(lambda: typed_into(browser, "manifest") == "# mine")
        assert typed_into(browser, "drain") == ""


def test_a_result_is_shown_only_beside_its_form(browser):
    with ui("ui", "--cluster", str(QUICKSTART)) as served:
        browser.open(served, "/what-if")
        browser.click("Try an example")
        result = browser.text(".result")
        browser.driver.find_element(By.NAME, "add").send_keys("9")
        assert browser.text(".result").startswith("The form has changed")
        browser.driver.refresh()
        browser.until(lambda: typed_into(browser, "add") == "9")
        assert (browser.texts(".outcome"), browser.texts(".tile")) == ([], [])

        browser.driver.find_element(By.CSS_SELECTOR, "[type=reset]").click()
        browser.until(lambda: browser.text(".result") == result)
        assert typed_into(browser, "add") == ""


def test_a_press_on_a_link_outlasts_a_refresh_and_a_suspended_ui_is_out_of_date(browser):
    def refreshes():
        return browser.driver.execute_script("return performance.getEntriesByType('resource').length")

    with serving("--driver", "off") as (_, address), ui("ui", "--server", address, "--timeout", "60s") as served:
        with berth.SyncClient(address, deadline=60) as client:

            def plan(name):
                uid = client.list_pods(namespace="shop", names=[name]).pods[0].key.uid
                client.plan(berth.pod(name, namespace="shop", uid=uid))

            plan("db-0")
            browser.open(served, "/decisions")
            link = (By.PARTIAL_LINK_TEXT, "db-0")
            browser.until(
                lambda: not ActionChains(browser.driver).click_and_hold(browser.driver.find_element(*link)).perform()
            )
            plan("forecast")
        before = refreshes()
        browser.until(lambda: refreshes() >= before + 3)
        ActionChains(browser.driver).release().perform()
        browser.until(lambda: "db-0" in browser.text("h1"))

        browser.open(served, "/decisions")
        served.process.send_signal(signal.SIGSTOP)
        try:
            browser.until(lambda: browser.text("#pulse").startswith("Out of date"))
        finally:
            served.process.send_signal(signal.SIGCONT)
        browser.until(lambda: browser.text("#pulse").startswith("Live"))


def test_a_reload_and_a_step_back_keep_the_scroll_position(browser):
    def is_at(position):
        return browser.text("h1") == "Waiting" and browser.driver.execute_script("return scrollY") == position

    with ui("ui", "--cluster", str(QUICKSTART)) as served:
        browser.open(served, "/waiting")
        browser.driver.execute_script("scrollTo(0, 700)")
        browser.driver.refresh()
        browser.until(lambda: is_at(700))

        browser.driver.execute_script("scrollTo(0, 500); document.querySelector('nav a').click()")
        browser.until(lambda: browser.text("h1") == "Cluster")
        browser.driver.back()
        browser.until(lambda: is_at(500))

        browser.click("Cluster")
        browser.click("Waiting")
        assert is_at(0)


def test_the_old_tabs_follow_a_restart(browser):
    driver = browser.driver
    with serving("--driver", "off") as (_, address):
        flags = "ui", "--server", address, "--timeout", "60s"
        with ui(*flags) as first:
            browser.open(first, "/what-if")
            what_if_tab = driver.current_window_handle
            driver.switch_to.new_window("window")
            browser.open(first, "/groups")
            live_tab = driver.current_window_handle

        with ui(*flags, port=urlsplit(first.url).port) as second:
            browser.until(lambda: "Open the URL" in browser.text("#offline"))
            driver.switch_to.new_window("window")
            browser.open(second, "/groups")
            driver.close()

            driver.switch_to.window(live_tab)
            browser.until(lambda: not browser.text("#offline"))
            driver.close()
            driver.switch_to.window(what_if_tab)
            simulate(browser, pod_manifest("p"))
            assert "Pod default/p: fits" in browser.text(".outcome")


@pytest.fixture
def sandboxes(tmp_path):
    """A session has p1, a function is on p2, and the empty p0 is leaving. A second session waits."""
    pods = [runtime_pod(f"p{number}", capacity={"runs": 4}) for number in range(3)]
    pods[0]["metadata"]["annotations"]["berth.dev/leaving"] = "2099-01-01T00:00:00Z"
    runs = [
        run("alice", on=pods[1], phase="Ready", mode={"session": {}}),
        run("resize", on=pods[2], phase="Ready", mode={"function": {}}),
        run("carol", mode={"session": {}}),
    ]
    with ui("ui", "--cluster", str(cluster_file(tmp_path, *pods, *runs))) as served:
        yield served


def test_the_pages_name_sessions(browser, sandboxes):
    browser.open(sandboxes, "/?kind=Run")
    assert browser.texts(".tile")[1:] == ["p1 4/4 Session", "p2 1/4"]
    assert "3 of 8 free" in browser.text(".domain")

    browser.click("All Runs")
    assert sorted(browser.texts("tbody td:nth-child(3)")) == ["function", "session", "session"]

    browser.click("Waiting")
    assert "session" in browser.text(".cause h3")
    assert "Nearest runtime pod: p0" not in browser.text(".cause")


def test_a_what_if_needs_as_many_pods_as_simulate_says(browser, sandboxes):
    browser.open(sandboxes, "/what-if")
    simulate(browser, json.dumps(run("new", mode={"session": {}})))
    assert "1 more Runtime Pod like" in browser.text(".outcome")


def test_a_group_has_the_same_state_on_its_page_as_in_the_list(browser, tmp_path):
    with ui("ui", "--cluster", str(cluster_file(tmp_path, *gangs.in_each_state()))) as served:
        browser.open(served, "/groups")
        assert browser.texts(".badge") == [state for _, (state, *_) in sorted(gangs.STATES.items())]
        for name, (state, *_) in gangs.STATES.items():
            browser.open(served, f"/podgroups/ns/{name}")
            assert set(browser.texts(".badge")) == {"Fits" if state == "Pending" else state}, name
            assert ("has finished" in browser.text(".why")) == (state == "Finished"), name


def test_markup_is_shown_as_text(browser, tmp_path):
    cluster = markup.write(tmp_path / "cluster.json")
    with ui("ui", "--cluster", str(cluster)) as served:
        for name, path in markup.PATHS.items():
            browser.open(served, path)
            assert markup.MARKUP in browser.text(), name
            assert browser.driver.find_elements(By.CSS_SELECTOR, "main img") == [], name
        assert [each for each in browser.errors() if "404" not in each] == []


def test_the_report_is_styled_under_its_own_policy(browser, tmp_path):
    report = tmp_path / "report.html"
    report.write_bytes(
        run_berth("explain", "pod/forecast", "-n", "shop", "--cluster", str(QUICKSTART), "--html").stdout_bytes
    )
    browser.driver.get(report.as_uri())
    assert "cpu: needs 32, 2 free" in browser.text(".rejects")
    assert browser.driver.find_element(By.CLASS_NAME, "why").value_of_css_property("display") == "flex"
    assert browser.errors() == []


def paste(browser, text):
    field = browser.driver.find_element(By.NAME, "manifest")
    field.clear()
    field.send_keys(text)


@pytest.mark.parametrize("simulates_drain", [False, True], ids=["a drain is shown", "a drain is changed"])
@pytest.mark.parametrize("over", ["an example", "an error", "a result"])
def test_the_what_if_returns_to_the_latest_manifest(browser, over, simulates_drain):
    with ui("ui", "--cluster", str(QUICKSTART)) as served:
        browser.open(served, "/what-if")
        if over == "an example":
            browser.click("Try an example")
        else:
            simulate(browser, "kind: [" if over == "an error" else pod_manifest("older"))
        assert bool(browser.texts(".problem")) is (over == "an error")
        paste(browser, "# latest")
        assert browser.texts(".problem") == []

        browser.open(served, "/?kind=Pod&name=worker-3")
        browser.click("Simulate a drain")
        if simulates_drain:
            browser.driver.find_element(By.NAME, "add").send_keys("1")
            browser.click("Simulate")
        browser.click("What if")
        assert typed_into(browser, "manifest") == "# latest"


def test_the_preview_has_the_gangs_and_jobs_of_berth_preempt(browser):
    cluster = "--cluster", str(ROOT / "examples/full-cluster.yaml")
    printed = " ".join(run_berth("preempt", "--dry-run", "group/train", "-n", "ml", *cluster).output.split())
    losses = (
        printed[printed.index("Gangs that would stop") :].partition(" Broken budgets")[0].partition(" Placement")[0]
    )
    with ui("ui", *cluster) as served:
        browser.open(served, "/podgroups/ml/train")
        assert losses in browser.text(".preview")
        browser.open(served, "/waiting")
        browser.click("ml/train")
        assert browser.text("h1") == "train"


def test_a_step_leads_to_the_other_jobs_of_its_workflow(browser):
    with ui("ui", "--cluster", str(ROOT / "client/berth/cli/demo.yaml")) as served:
        browser.open(served, "/runs?phase=Pending")
        step = browser.driver.find_element(By.XPATH, "//td[div[contains(., 'WorkflowRun/')]]/a").get_dom_attribute(
            "href"
        )
        for path in ("/runs", "/waiting", step.removeprefix(".")):
            browser.open(served, path)
            browser.driver.find_element(By.CSS_SELECTOR, "a[href*='workflowruns/']").click()
            browser.until(lambda: "Waiting for other jobs: test" in browser.text())


def test_a_refresh_keeps_the_focus_on_the_second_link_to_one_target(browser):
    with ui("ui", "--cluster", str(QUICKSTART)) as served:
        browser.open(served, "/waiting")
        focused = browser.driver.execute_script("""
            const live = document.getElementById("live");
            live.innerHTML = '<a href="./x">first</a><a href="./x">second</a>';
            live.lastChild.focus();
            replace(live, live.cloneNode(true));
            return document.activeElement.textContent;
        """)
    assert focused == "second"


def test_the_badge_and_the_added_node_agree_with_the_text(browser, tmp_path):
    nodes = node_json("node-1", cpu="4"), node_json("node-2", cpu="4"), node_json("node-3", cpu="16")
    pods = pod_json("bare", cpu="1", on="node-1"), pod_json("big", cpu="15", on="node-3")
    with ui("ui", "--cluster", str(Cluster(tmp_path, *nodes, *pods).path)) as served:
        browser.open(served, "/what-if?drain=node-1")
        assert "1 of 1 workload fits" in browser.text(".outcome h2")
        assert browser.text(".outcome .badge") == "Would not complete"

        browser.open(served, "/what-if")
        simulate(browser, json.dumps({"apiVersion": "v1"} | pod_json("large", cpu="8")))
        assert browser.text(".outcome .badge") == "Does not fit"
        assert "1 more Node like node-3" in browser.text(".outcome")
        browser.driver.find_element(By.NAME, "add").send_keys("1")
        browser.click("Simulate")
        assert browser.text(".outcome .badge") == "Fits with 1 new Node"


def test_a_phone_shows_every_tab(browser):
    browser.emulate(375, 800)
    with ui("demo", "--ui", "--listen", ANY_PORT) as demo:
        browser.open(demo, "/what-if")
        script = "return [...document.querySelectorAll('.top nav a')].map(tab => tab.getBoundingClientRect().right)"
        edges = browser.driver.execute_script(script)
    assert len(edges) == 7
    assert max(edges) <= 375


def test_the_browser_can_refresh_after_a_failed_reload(browser, tmp_path):
    cluster = Cluster(tmp_path, node_json())
    with ui("ui", "--cluster", str(cluster.path)) as served:
        browser.open(served, "/")
        cluster.path.unlink()
        browser.click("Reload")
        assert browser.text("h1") == "Cannot reload"
        browser.driver.refresh()
        browser.until(lambda: browser.text("h1") == "Cluster")
