"""The differences between releases and rule sets are all listed, and each rule has a switch."""

from dataclasses import fields, replace

import pytest

from berth.workload import DOCUMENTED, RELEASES, SERVER, Rules, rules_of
from testkit.workload.workload_corpus import NOT_JUDGED, cases, replay
from tools.generators.rule_sets import FILE, MORE, WHY, differences, generate, moved, on_newest

SWITCHES = [field.name for field in fields(Rules)]


@pytest.mark.costly
def test_the_list_of_differences_is_up_to_date() -> None:
    """After changing the rules, run `python -m tools.generators.rule_sets` and review the diff."""
    assert FILE.read_text(encoding="utf-8") == generate()


def test_the_corpora_differ_where_the_list_says() -> None:
    """If the two corpora were identical, the other tests of the newer release would prove nothing."""
    assert len(list(moved())) > 30


@pytest.mark.one_in(3)
@pytest.mark.parametrize("switch", SWITCHES)
def test_each_switch_does_something_and_is_explained(switch: str) -> None:
    """Every rule affects some case, and the `documented` rule set enables them all."""
    assert switch in WHY
    assert list(differences(switch))
    assert getattr(DOCUMENTED, switch)
    assert not getattr(SERVER, switch)


@pytest.mark.costly
def test_documented_never_accepts_what_a_server_refuses() -> None:
    """The `documented` rule set only adds rules."""
    for case in cases():
        if case.data["id"] not in NOT_JUDGED:
            server, documented = replay(case, SERVER), replay(case, DOCUMENTED)
            assert set(server.causes) <= set(documented.causes), case.id
            assert documented.accepted <= server.accepted, case.id


def test_documented_is_what_the_next_release_refuses() -> None:
    """Where only the new rules matter, `documented` on the older release rejects the same fields as the next."""
    for case in MORE:
        documented = replay(case, DOCUMENTED)
        newest = replay(on_newest(case), SERVER)
        assert {cause.field for cause in documented.causes} == {cause.field for cause in newest.causes}, case.id
        for cause in documented.causes:
            assert cause.detail.endswith("; Kubernetes 1.38 refuses it"), case.id
        assert not any("refuses it" in cause.detail for cause in newest.causes)


def test_a_workload_that_the_next_release_will_never_update_earns_a_warning() -> None:
    """The warning also appears with the `server` rules. The newest release has no successor, so it never warns."""
    for case in MORE:
        stuck = any("will refuse every update" in text for text in replay(case, SERVER).warnings)
        update = {"operation": "update", "old": case.data.get("old", case.data["object"])}
        newest = replay(on_newest(replace(case, data={**case.data, **update})), SERVER)
        assert stuck == (newest.code == 422), case.id
        assert newest.warnings == ()


def test_rule_sets_by_name() -> None:
    """Names for the command line, instances for code."""
    assert rules_of("server") == SERVER
    assert rules_of("documented") == DOCUMENTED
    assert rules_of(Rules(all_needs_gang=True)) == Rules(all_needs_gang=True)
    assert Rules(all_needs_gang=True) | Rules(all_needs_all=True) == Rules(all_needs_gang=True, all_needs_all=True)
    assert [each.rules | DOCUMENTED for each in RELEASES.values()] == [DOCUMENTED] * len(RELEASES)
