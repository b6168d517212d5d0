"""The pages quote other programs as text."""

from testkit.cli import Cluster
from testkit.explaining.reports import Said, event_json
from testkit.explaining.waiting_pods import MEMBER_P, MEMBER_Q
from testkit.pods import node_json


async def test_every_answer_shows_a_report_without_its_markup(serve, tmp_path):
    said = Said("<u>agent", "<u>Broken", "<u>no\x1b identity")
    site = await serve(
        Cluster(
            tmp_path, node_json("n1"), MEMBER_P, MEMBER_Q, event_json(MEMBER_P, said), event_json(MEMBER_Q, said)
        ).path
    )
    for path in ("/waiting", "/pods/ns/p", "/podgroups/ns/g"):
        html = await site.html(path)
        assert "&lt;u&gt;no identity" in html
        assert "<u>" not in html
