"""Regenerates the screenshots in docs/images: `make screenshots`."""

from io import BytesIO

from PIL import Image

from berth.ui.pages.what_if import link
from testkit.cli import berth
from testkit.e2e.process import serving
from testkit.history.played import EXAMPLE
from testkit.paths import ROOT
from testkit.ui import racks
from testkit.ui.browser import chromium, ui

WIDTH, SCALE = 1280, 1.5
SHOTS = {
    "cluster": ("/?kind=Pod", 760),
    "waiting": ("/waiting", 640),
    "item": ("/pods/research/evaluate-0", 760),
    "group": ("/podgroups/research/pretrain", 900),
    "what-if": (link({"manifest": racks.JOB, "add": "auto"}), 720),
}
"""The path and the height of each."""


def main() -> None:
    # The header shows the path, so it is a relative one.
    (ROOT / "build").mkdir(exist_ok=True)
    cluster = racks.write(ROOT / "build" / "racks.json").relative_to(ROOT)
    with (
        serving("--as-of", racks.NOW, cluster=cluster) as (_, address),
        ui("ui", "--server", address) as served,
        chromium() as browser,
    ):
        browser.open(served, "/decisions")
        browser.until(lambda: "distill" in browser.text())
        for name, (path, height) in SHOTS.items():
            browser.emulate(WIDTH, height, "light", SCALE)
            browser.open(served, path)
            _save(browser, f"ui-{name}")

        page = ROOT / "build" / "history.html"
        berth("history", "--fewest-pods", f"--cluster={EXAMPLE}", f"--html={page}")
        browser.emulate(1040, 900, "light", SCALE)
        browser.driver.get(page.as_uri())
        _save(browser, "history")


def _save(browser, name: str) -> None:
    image = Image.open(BytesIO(browser.driver.get_screenshot_as_png())).convert("RGB")
    target = ROOT / "docs" / "images" / f"{name}.png"
    image.quantize(256, Image.Quantize.MAXCOVERAGE, kmeans=2, dither=Image.Dither.NONE).save(target, optimize=True)
    print(f"{target.relative_to(ROOT)}: {target.stat().st_size // 1000} kB")


if __name__ == "__main__":
    main()
