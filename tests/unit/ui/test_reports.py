"""The pages quote other programs as text."""

from testkit.pods import node_json
from testkit.reports import Said, event_json
from tests.unit.cli.asking import Cluster
from tests.unit.cli.test_report_text import P, Q


async def test_every_answer_shows_a_report_without_its_markup(serve, tmp_path):
    said = Said("<u>agent", "<u>Broken", "<u>no\x1b identity")
    site = await serve(Cluster(tmp_path, node_json("n1"), P, Q, event_json(P, said), event_json(Q, said)).path)
    for path in ("/waiting", "/pods/ns/p", "/podgroups/ns/g"):
        html = await site.html(path)
        assert "&lt;u&gt;no identity" in html
        assert "<u>" not in html
