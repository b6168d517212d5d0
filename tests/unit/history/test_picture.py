"""The page of `berth history --html`."""

import re
from html.parser import HTMLParser

import pytest

from testkit.history.objects import History, past_run

MARKUP = '</title></pre><script>alert("x")</script>\x1b[2J'


class Page(HTMLParser):
    def __init__(self, html):
        super().__init__()
        self.tags = []
        self.texts = {}
        self.feed(html)

    def handle_starttag(self, tag, attrs):
        self.tags.append((tag, dict(attrs)))

    def handle_data(self, data):
        if self.tags and data.strip():
            self.texts.setdefault(self.tags[-1][0], []).append(data)


def teams(count):
    return [past_run(f"r{n}", 0, 0, 1000 - n, team=f"t{n}", pod=f"p{n}") for n in range(count)]


@pytest.mark.parametrize(
    ("runs", "want_legend"),
    [
        pytest.param([past_run("a", 0, 0, 0)], ["all jobs"], id="an instant without teams"),
        pytest.param(teams(1), ["t0"], id="one team"),
        pytest.param(teams(30), [*(f"t{n}" for n in range(7)), "23 other teams"], id="30 teams"),
    ],
)
def test_each_play_has_a_chart(tmp_path, runs, want_legend):
    page = Page(History(tmp_path, runs).ask("--html", "--pods=2").stdout)
    assert page.texts["span"] == want_legend
    assert [title.partition(",")[0] for title in page.texts["h2"]] == ["Recorded", "Replayed under Berth"]


def test_the_bands_show_the_slots_and_the_queue(tmp_path):
    runs = [past_run("a", 0, 0, 360, team="a"), past_run("b", 180, 360, 540, team="b"), past_run("c", 720, 720, 720)]
    page = Page(History(tmp_path, runs).ask("--html").stdout)
    bands = [attributes["d"] for tag, attributes in page.tags if tag == "path" and "fill" in attributes]
    filled = []
    for band in bands:
        *tops, bottom = map(float, re.findall(r"V([\d.]+)", band))
        filled.append(sum(top < bottom for top in tops) / len(tops))
    assert filled == [0.25, 0.25, 0, 0.75, 0.75, 0.5]  # the queue and then the slots, each with all teams first


@pytest.mark.parametrize(
    ("seconds", "want"), [pytest.param(1500, "00:20", id="minutes"), pytest.param(7 * 86400, "Sun Jan 04", id="a week")]
)
def test_the_axis_has_round_times(tmp_path, seconds, want):
    assert want in Page(History(tmp_path, [past_run("a", 7, 7, seconds)]).ask("--html").stdout).texts["text"]


def test_names_stay_text_and_the_page_needs_no_network(tmp_path):
    runs = [
        past_run(name, 0, start, start + 100, team=MARKUP, runtime=MARKUP) for name, start in (("a", 0), ("b", 100))
    ]
    result = History(tmp_path, runs).ask("--html", str(tmp_path / "a.html"), "-o", "json")
    assert "timeline" not in result.stdout
    html = (tmp_path / "a.html").read_text()
    page = Page(html)
    assert page.texts["span"] == [MARKUP.replace("\x1b", " ")]
    assert not any(tag == "script" or {"src", "href"} & attributes.keys() for tag, attributes in page.tags)
    assert "\x1b" not in html + History(tmp_path, runs).ask().stdout
