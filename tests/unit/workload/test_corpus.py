"""Replay every case of both corpora through `review`, with the server's rules."""

from collections import Counter

import pytest

from berth.workload import normalise, write
from testkit.workload.workload_corpus import NOT_JUDGED, CorpusCase, all_cases, cases, causes_of, look_up, replay

GROUPS = ("Workload", "PodGroup", "CompositePodGroup")
JUDGED = [case for case in cases() if case.data["id"] not in NOT_JUDGED]
EXCLUDED = [case for case in cases() if case.data["id"] in NOT_JUDGED]


@pytest.mark.one_in(13)
@pytest.mark.parametrize("case", JUDGED, ids=lambda case: case.id)
def test_same_answer_as_the_server(case: CorpusCase) -> None:
    """Verdict, code, reason, every cause's field and reason, and the stored values are the server's."""
    answer = replay(case, "server")
    assert causes_of(answer) == case.want, answer.message
    stored = {path: look_up(answer.object, path) for path in case.want_stored}
    assert stored == case.want_stored


@pytest.mark.costly
def test_what_is_accepted_goes_through_both_versions_unchanged() -> None:
    """Every stored group of both corpora round-trips between v1beta1 and v1alpha3, in both directions."""
    kinds = Counter[str]()
    for case in JUDGED:
        stored = replay(case, "server").object
        if stored is None or stored["kind"] not in GROUPS:
            continue
        read = normalise({**stored, "apiVersion": "scheduling.k8s.io/v1beta1"})
        kinds[stored["kind"]] += 1
        for version, other in (("v1beta1", "v1alpha3"), ("v1alpha3", "v1beta1")):
            assert normalise(write(normalise(write(read, version)), other)) == read, case.id
            assert write(read, version)["apiVersion"] == f"scheduling.k8s.io/{version}"
    assert all(kinds[kind] > 20 for kind in GROUPS), kinds


@pytest.mark.parametrize("case", EXCLUDED, ids=lambda case: case.id)
def test_excluded_cases_are_needed(case: CorpusCase) -> None:
    """A case must be removed from the exclusions once `review` gets it right."""
    assert causes_of(replay(case, "server")) != case.want


@pytest.mark.parametrize(
    ("kubernetes", "want_groups", "want_all"), [pytest.param("1.37", 573, 589), pytest.param("1.38", 701, 725)]
)
def test_the_corpus_is_whole(kubernetes: str, want_groups: int, want_all: int) -> None:
    """The corpus has all group cases plus the Job cases, and at most 30 are excluded."""
    ids = {case.data["id"] for case in cases(kubernetes)}
    assert len(ids) == want_groups
    assert len({case.data["id"] for case in all_cases() if case.kubernetes == kubernetes}) == want_all
    assert len(NOT_JUDGED) <= 30
    assert set(NOT_JUDGED) <= ids
