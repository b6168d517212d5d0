"""MkDocs hooks that let the same Markdown work in the repository and as a site.

Pages link to files outside docs/, such as examples. The site gets a page for each of them, below `repository/`.
"""

import os
import re
from pathlib import Path
from typing import Any, Final

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

_ROOT: Final = Path(__file__).resolve().parents[1]
_DOCS: Final = _ROOT / "docs"
_LINK: Final = re.compile(r"\[(?P<text>[^\]]*)\]\((?P<path>[^)\s#:]+)(?P<anchor>#[^)\s]*)?\)")
"""A link to another file. The colon of a scheme keeps URLs from matching."""
_SECONDARY: Final = ("api/", "generated/", "contributing/", "design/", "adr/", "repository/")
"""Folders whose pages rank below those of the manual in a search."""
_UNSEARCHED: Final = "---\nsearch: {exclude: true}\n---\n"
_sources: Final[dict[str, Path]] = {}
"""The file in the repository from which each page was made."""


def on_config(config: MkDocsConfig) -> None:
    """Make the navigation from the manual's index, with its parts and their sections."""
    navigation: list[dict[str, Any]] = [{"Overview": "README.md"}]
    for part in (_DOCS / "README.md").read_text(encoding="utf-8").split("\n## ")[1:]:
        head, *sections = part.split("\n### ")
        navigation.append(_menu(head, *map(_menu, sections)))
    config.nav = navigation


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add a page for each file outside docs/ that a page links to, directly or through another such file."""
    _sources.clear()
    unread = list(_DOCS.rglob("*.md"))
    _sources.update({_uri(path): path for path in unread})
    while unread:
        source = unread.pop()
        for link in _LINK.finditer(source.read_text(encoding="utf-8")):
            target = (source.parent / link["path"]).resolve()
            if not target.is_file() or target.is_relative_to(_DOCS) or _uri(target) in _sources:
                continue
            _sources[_uri(target)] = target
            content = target.read_text(encoding="utf-8")
            if target.suffix == ".md":
                unread.append(target)
            else:
                content = f"{_UNSEARCHED}# {target.relative_to(_ROOT)}\n\n````{target.suffix[1:]}\n{content}````\n"
            files.append(File.generated(config, _uri(target), content=content))


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:
    """Rank the page, and point its links at the site's pages. A link to a folder keeps only its text."""
    source = _sources[page.file.src_uri]
    if source.suffix != ".md":
        return markdown
    if page.file.src_uri.startswith(_SECONDARY):
        page.meta["search"] = {"boost": 0.1}

    def relink(link: re.Match[str]) -> str:
        target = (source.parent / link["path"]).resolve()
        if target.is_dir():
            return link["text"]
        if not target.exists():
            return link[0]  # MkDocs reports it, unless it is only code that looks like a link
        path = os.path.relpath(_uri(target), Path(page.file.src_uri).parent)
        return f"[{link['text']}]({path}{link['anchor'] or ''})"

    return _LINK.sub(relink, markdown)


def _uri(path: Path) -> str:
    if path.is_relative_to(_DOCS):
        return path.relative_to(_DOCS).as_posix()
    suffix = "" if path.suffix == ".md" else ".md"
    return f"repository/{path.relative_to(_ROOT).as_posix()}{suffix}"


def _menu(section: str, *submenus: dict[str, Any]) -> dict[str, Any]:
    """Return an entry of the navigation: the section's title, with the pages in the first column of its table."""
    title, *lines = section.splitlines()
    first_cells = "".join(line.split("|")[1] for line in lines if line.startswith("|"))
    pages = [{link["text"]: _uri((_DOCS / link["path"]).resolve())} for link in _LINK.finditer(first_cells)]
    return {title: [*pages, *submenus]}
