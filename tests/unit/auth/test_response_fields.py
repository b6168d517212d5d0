"""Every field of every response is classified in response_fields.toml, and is withheld if it needs a right."""

import tomllib
from pathlib import Path

import pytest
from google.protobuf.message import Message

from berth_server.api import explanation, group_results, preemption, results, runtimes, simulation
from berth_server.api.requests import ExistingItem
from berth_server.auth import rights
from berth_server.objects.access import Right
from berth_server.objects.followed import Api
from testkit.fakes.filled import TEXT, filled
from testkit.rpc.guarded import ITEM, guarded
from testkit.rpc.methods import methods

CLASSES = [
    (f"{message}.{field}", kind)
    for message, kinds in tomllib.loads(Path(__file__).with_name("response_fields.toml").read_text()).items()
    for kind, fields in kinds.items()
    for field in fields.split()
]
EVENTS = Api("Event", plural="events")
RIGHTS = {
    "candidates": {rights.CANDIDATES},
    "items": {rights.ITEMS},
    "backlog": {rights.ITEMS, rights.PENDING},
    "kubernetes": {Right("list", EVENTS.plural, "", EVENTS.group)},
}
"""For each class of fields, the rights of which a caller needs one."""
ALL_RIGHTS = {rights.READ, rights.RESERVE, rights.QUEUE}.union(*RIGHTS.values())
ASKED = {"item": ITEM}
REQUESTS = {
    "Filter": [ASKED, ASKED | {"brief": True}],
    "Score": [ASKED, ASKED | {"brief": True}],
    "Plan": [ASKED],
    "PlanBatch": [{"plans": [ASKED]}],
    "PlanGroup": [{"member": ITEM}],
    "ReserveGroup": [{"member": ITEM}],
    "Explain": [ASKED],
    "ExplainPending": [{"namespace": "a"}],
    "Simulate": [{"steps": [ASKED]}],
    "PreviewPreemption": [ASKED],
    "ListCandidates": [{"namespace": TEXT}],
    "ListRuntimes": [{"namespace": TEXT}],
    "Drive": [{"calls": [{verb: ASKED}]} for verb in ("filter", "score", "plan")],
}
"""For each RPC whose response has a field that needs a right, requests that together fill all such fields."""
NOT_ON_A_STREAM = {"FilterResponse.brief", "ScoreResponse.brief", "ScoreResponse.uids"}
NEVER_DETAILED = "Decision.diagnosis"
"""The scheduler records only the counts of a decision, so the fields below this one have nothing to withhold."""


def test_every_field_is_classified_once():
    """If this fails for a new field, decide who may see the field, and add it to response_fields.toml."""
    fields = {name for method in methods().values() for name in fields_below(method.output_type)}
    assert sorted(name for name, _ in CLASSES) == sorted(fields)
    assert {kind for _, kind in CLASSES} == {"public", *RIGHTS}


def guarded_fields():
    """Yield each RPC and class, with the fields of that class that the RPC's response can have."""
    for method in methods().values():
        for kind in RIGHTS:
            if fields := fields_below(method.output_type) & {name for name, each in CLASSES if each == kind}:
                yield pytest.param(method.name, kind, fields, id=f"{method.name}-{kind}")


def fields_below(message, outer=()):
    """Return the names of the fields of a message, and of all messages that it contains."""
    if message is None or message in outer or message.file.package != "berth.v1":
        return set()
    names = set()
    for field in message.fields:
        name = f"{message.name}.{field.name}"
        if not message.GetOptions().map_entry:
            names.add(name)
        if name != NEVER_DETAILED:
            names |= fields_below(field.message_type, (*outer, message))
    return names


@pytest.mark.parametrize(("rpc", "kind", "fields"), list(guarded_fields()))
async def test_a_field_is_shown_only_with_its_right(rpc, kind, fields):
    """The service fills every field. The caller has all rights in its own namespace, but the result names another."""
    async with guarded() as server:
        fill_every_result(server.rig.service)

        async def fields_shown_with(granted):
            server.may(*granted, *(right.within("a") for right in ALL_RIGHTS - RIGHTS["kubernetes"]))
            responses = [await server.call(rpc, request) for request in REQUESTS[rpc]]
            return fields & set().union(*map(fields_set_in, responses))

        want_shown = fields - NOT_ON_A_STREAM if rpc == "Drive" else fields
        assert await fields_shown_with(ALL_RIGHTS) == want_shown
        assert await fields_shown_with(ALL_RIGHTS - RIGHTS[kind]) == set()


def fields_set_in(message):
    names = set()
    for field, value in message.ListFields():
        names.add(f"{message.DESCRIPTOR.name}.{field.name}")
        elements = value if field.is_repeated else [value]
        for element in elements.values() if hasattr(elements, "values") else elements:
            if isinstance(element, Message):
                names |= fields_set_in(element)
    return names


def fill_every_result(service):
    """Like the real service, this one does not read what the request says that the caller may not see."""
    item = ExistingItem("Run", TEXT, TEXT)
    given = {"what": item, "step": simulation.Step("steps[0]", item), "caveats": ()}

    def answer_with(result_type):
        async def answer(request, **_):
            withheld = {}
            if hasattr(request, "may_list") and not await request.may_list(EVENTS, TEXT):
                withheld = {"reports": (), "workload": None}
            return filled(result_type, given | withheld)

        return answer

    async def list_runtimes(query):
        return results.Page([filled(runtimes.RuntimeSummary, {} if query.include_backlog else {"backlog": None})])

    async def list_candidates(_query):
        return results.Page([filled(results.CandidateSummary, {})])

    service.list_candidates = list_candidates
    service.filter = answer_with(results.FilterResult)
    service.score = answer_with(results.ScoreResult)
    service.plan = answer_with(results.PlanResult)
    service.plan_group = answer_with(group_results.PlanGroupResult)
    service.reserve_group = answer_with(group_results.ReserveGroupResult)
    service.explain = answer_with(explanation.ExplainResult)
    service.explain_pending = answer_with(explanation.ExplainPendingResult)
    service.simulate = answer_with(simulation.SimulateResult)
    service.preview_preemption = answer_with(preemption.PreviewResult)
    service.list_runtimes = list_runtimes
