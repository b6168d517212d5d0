"""Renders the item page as one self-contained file, for `berth explain --html`. It has no scripts and no links."""

from base64 import b64encode
from hashlib import sha256

from markupsafe import Markup

from berth.ui.item_answer import ItemAnswer
from berth.ui.rendering import render, stylesheet


def page(title: str, found: ItemAnswer) -> str:
    """Return the HTML."""
    style = stylesheet()
    # The report's Content-Security-Policy allows only the inline style sheet with this hash.
    digest = b64encode(sha256(style.encode()).digest()).decode()
    trusted = Markup(style)  # noqa: S704 - a file of this package
    return render("report.html", title=title, found=found, style=trusted, digest=digest)
