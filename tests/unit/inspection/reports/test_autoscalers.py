"""Which member's autoscaler decisions stand for its group."""

import pytest

from berth_server.api.explanation import Report, ReportMeaning
from berth_server.inspection.reports.autoscalers import decisions_for_group

NODE_IS_THERE = [ReportMeaning.NODE_EXISTS, ReportMeaning.NODE_ARRIVED]


def reports_of(meanings):
    return [Report(meaning, "autoscaler", "Pod", "member", "Reason", "message") for meaning in meanings]


@pytest.mark.parametrize(
    ("lesser", "greater"),
    [
        pytest.param([], [ReportMeaning.NODE_EXISTS], id="an existing Node before no decision"),
        pytest.param([ReportMeaning.NODE_ARRIVED], [ReportMeaning.NODE_COMING], id="coming before arrived"),
        pytest.param([ReportMeaning.NODE_COMING], [ReportMeaning.NODE_REFUSED], id="refused before coming"),
        pytest.param(NODE_IS_THERE, [ReportMeaning.NODE_COMING], id="coming before both existing and arrived"),
    ],
)
def test_the_most_relevant_member_wins_in_any_order(lesser, greater):
    loser = reports_of(lesser)
    winner = reports_of(greater)
    assert decisions_for_group([loser, winner]) == winner
    assert decisions_for_group([winner, loser]) == winner
