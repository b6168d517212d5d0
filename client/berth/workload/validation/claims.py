"""resourceClaims of leaf templates and PodGroups, and their statuses (KEP-5729, dynamic resources for workloads)."""

from collections.abc import Sequence

from berth.workload.errors import frozen, invalid, too_many
from berth.workload.models import PodGroupResourceClaim, PodGroupResourceClaimStatus
from berth.workload.validation.case import Case, Errors, formatted, required_name
from berth.workload.validation.formats import long_name, short_name
from berth.workload.validation.shapes import exactly_one, unique

MAX_CLAIMS = 4

Claims = Sequence[PodGroupResourceClaim]
Statuses = Sequence[PodGroupResourceClaimStatus]


def resource_claims(new: Claims, old: Claims, path: str, case: Case) -> Errors:
    """Validate `resourceClaims`: immutable (order included), at most 4, with unique names.

    Several entries may refer to the same ResourceClaim or ResourceClaimTemplate.
    """
    if case.same(new, old):  # an update that leaves the value unchanged
        return
    if case.update:
        yield frozen(path)
    if len(new) > MAX_CLAIMS:
        yield too_many(path, len(new), MAX_CLAIMS)
    elif not case.update:
        yield from unique((claim.name for claim in new), path)
        for index, claim in enumerate(new):
            yield from resource_claim(claim, f"{path}[{index}]", case)


def resource_claim(new: PodGroupResourceClaim, path: str, case: Case) -> Errors:
    """Require a DNS label as name, and exactly one of `resourceClaimName` and `resourceClaimTemplateName`.

    An empty string in one of these two fields counts as set, and is invalid.
    """
    sources = {
        "resourceClaimName": new.resource_claim_name,
        "resourceClaimTemplateName": new.resource_claim_template_name,
    }
    is_set = {name: value is not None for name, value in sources.items()}
    yield from exactly_one(is_set, old=None, path=path, case=case)
    yield from required_name(new.name, f"{path}.name", short_name)
    for name, value in sources.items():
        if value is not None:
            yield from formatted(value, f"{path}.{name}", long_name)


def claim_statuses(new: Statuses, old: Statuses, claims: Claims, path: str) -> Errors:
    """Validate `status.resourceClaimStatuses`: at most 4, with unique names that are in `spec.resourceClaims`."""
    # As in the API server, only what an update has changed is checked for its length and format.
    if new != old:
        yield from _check_changed_statuses(new, old, path)

    claim_names = {claim.name for claim in claims}
    for index, status in enumerate(new):
        if status.name not in claim_names:
            detail = "must match the name of an entry in spec.resourceClaims"
            yield invalid(f"{path}[{index}].name", status.name, detail)


def _check_changed_statuses(new: Statuses, old: Statuses, path: str) -> Errors:
    if len(new) > MAX_CLAIMS:
        yield too_many(path, len(new), MAX_CLAIMS)
        return
    yield from unique((status.name for status in new), path)

    # Of several stored entries with the same name, the first counts.
    stored_by_name = {status.name: status for status in reversed(old)}
    for index, status in enumerate(new):
        has_changed = status != stored_by_name.get(status.name)
        if has_changed and status.resource_claim_name is not None:
            yield from formatted(status.resource_claim_name, f"{path}[{index}].resourceClaimName", long_name)
