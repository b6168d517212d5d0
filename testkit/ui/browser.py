"""Starts headless Chromium and `berth ui`. Every wait is for a condition, with a generous deadline."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from selenium import webdriver
from selenium.common import WebDriverException
from selenium.webdriver.common.by import By
from selenium.webdriver.support.wait import WebDriverWait

from testkit.e2e.process import DEADLINE, environment, short_directory
from testkit.paths import ROOT
from testkit.programs import needs

_BERTH = Path(sys.executable).parent / "berth"
_HINT = "run `make packages`, or install Chromium and ChromeDriver"
_FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-dev-shm-usage"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync", "--hide-scrollbars"),
    *("--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
    *("--disable-lcd-text", "--font-render-hinting=none"),
)


@dataclass(frozen=True)
class Ui:
    """A running `berth ui`. `url` is the printed one, with the token."""

    url: str
    process: subprocess.Popen

    @property
    def origin(self) -> str:
        return f"http://{urlsplit(self.url).netloc}"

    def url_of(self, path: str) -> str:
        """Return the URL that logs in, and goes to `path`."""
        return f"{self.origin}{path}{'&' if '?' in path else '?'}{urlsplit(self.url).query}"


@contextmanager
def ui(*arguments: str, program: Path = _BERTH, port: int = 0, **variables: str) -> Iterator[Ui]:
    """Run `berth ARGUMENTS` on `port` or a free one, with environment `variables`, and check that it stops cleanly."""
    command = [str(program), *arguments, "--port", str(port), "--no-browser"]
    env = environment() | variables
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env, cwd=ROOT) as process:
        try:
            url = process.stdout.readline().strip()
            assert url.startswith("http://127.0.0.1:"), f"berth printed {url!r}"
            yield Ui(url, process)
        finally:
            process.terminate()
    assert process.returncode == 0


class Browser:
    """One window of Chromium."""

    def __init__(self, driver: webdriver.Chrome) -> None:
        self.driver = driver

    def open(self, served: Ui, path: str = "/") -> None:
        """Log in with the printed URL, and go to `path`."""
        self.driver.get(served.url_of(path))

    def texts(self, selector: str) -> list[str]:
        """Return the text of the visible elements. One script reads them all, so a refresh cannot interfere."""
        script = (
            "return [...document.querySelectorAll(arguments[0])].filter(e => e.checkVisibility())"
            ".map(e => e.innerText.replace(/\\s+/g, ' ').trim())"
        )
        return self.driver.execute_script(script, selector)

    def text(self, selector: str = "main") -> str:
        return " ".join(self.texts(selector))

    def until(self, condition: Callable[[], object]) -> None:
        """Wait for the condition. A script fails if it runs while the page is replaced, so errors are retried."""
        WebDriverWait(self.driver, DEADLINE, 0.1, ignored_exceptions=[WebDriverException]).until(lambda _: condition())

    def click(self, text: str) -> None:
        """Click the first link or button that has this text, and wait for the next page."""
        self.driver.execute_script("window.isLeft = true")
        path = f"(//a|//button)[contains(normalize-space(), '{text}')]"
        self.until(lambda: self.driver.find_element(By.XPATH, path).click() is None)
        self.until(lambda: self.driver.execute_script("return !window.isLeft && document.readyState == 'complete'"))

    def errors(self) -> list[str]:
        """Return and clear the warnings and errors of the console."""
        return [each["message"] for each in self.driver.get_log("browser") if each["level"] in ("WARNING", "SEVERE")]

    def emulate(self, width: int, height: int, theme: str = "light", scale: float = 1) -> None:
        metrics = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        features = [{"name": "prefers-color-scheme", "value": theme}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})


@contextmanager
def chromium() -> Iterator[Browser]:
    """Start the Chromium on the PATH with an empty profile."""
    options = webdriver.ChromeOptions()
    options.binary_location = needs.tool("chromium", _HINT)
    service = webdriver.ChromeService(needs.tool("chromedriver", _HINT))
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    with short_directory() as profile:
        as_root = ["--no-sandbox"] if os.geteuid() == 0 else []  # Chromium's sandbox refuses to run as root
        for flag in (*_FLAGS, *as_root, f"--user-data-dir={profile}"):
            options.add_argument(flag)
        with webdriver.Chrome(options, service) as driver:
            yield Browser(driver)
