"""The values files that the page "Choose a setup" offers."""

from testkit.files import markdown

PAGE = markdown.ROOT / "docs" / "tasks" / "choose-a-setup.md"
FILES = {
    (PAGE.parent / link).stem: PAGE.parent / link for link in markdown.links(PAGE.read_text()) if link.endswith(".yaml")
}
