"""The built manual works without a network."""

import re
import subprocess
import sys

import pytest

from testkit.paths import ROOT
from testkit.ui.browser import chromium

pytestmark = pytest.mark.programs


def test_pages_with_diagrams_load_nothing_from_the_network(tmp_path):
    """This Chromium resolves no host, so a script or font from elsewhere is an error in its console."""
    build = [sys.executable, "-m", "mkdocs", "build", "--quiet", "--site-dir", tmp_path]
    subprocess.run(build, cwd=ROOT, check=True)  # noqa: S603 - our own command
    pages = [page for page in tmp_path.rglob("*.html") if re.search(rb'\.svg"|"mermaid"', page.read_bytes())]
    assert tmp_path / "concepts" / "index.html" in pages
    with chromium() as browser:
        for page in pages:
            browser.driver.get(page.as_uri())
            assert browser.driver.execute_script("return [...document.images].every(image => image.naturalWidth)"), page
            assert [error for error in browser.errors() if "net::ERR_NAME" in error] == [], page
