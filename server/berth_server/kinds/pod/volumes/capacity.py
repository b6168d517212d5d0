"""Checks that a CSI driver has reported enough capacity for the claims that it would provision.

A *report* is a CSIStorageCapacity, and a row is the index of a Node. kube-scheduler compares each claim with the
reports alone, so ten claims of 60 GiB all fit a report of 100 GiB. Berth also subtracts the Pod's other claims, the
claims that are still being provisioned, and the volumes that are newer than the report.

Several reports can select one Node. A claim is charged to the first of them, by name, that has enough left. A report
has two limits: its `capacity` for all volumes together, and its `maximumVolumeSize` for a single volume.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from berth_server.kinds.pod.kept_places import Assumed
from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.volumes.affinities import affinity_row_pairs, cached
from berth_server.kinds.pod.volumes.choices import VolumeChoice
from berth_server.kinds.pod.volumes.facts import CLAIM, CapacityReport, VolumeFacts
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import CSIStorageCapacity
from berth_server.objects.assumptions import ClaimKey
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.related import Related
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

NOT_STATED: Final = MAX_UNITS
"""The capacity of a report that states none. It is so large that it limits nothing."""
_UNKNOWN_TIME: Final = 0


NEW_VOLUME_SECONDS: Final = 120
"""How long a new volume is subtracted from a report that has not been renewed.

Drivers poll their capacity every minute, but write it only if it has changed, so a renewal may never come.
"""


NO_REPORT: Final = -1
"""In place of a report's number, for a row that has fewer reports than another row."""


class Unreported(NamedTuple):
    """Storage that another Pod's claim has taken for a Node, and that a report may still show as free.

    A report lags behind. If another Pod got 60 GiB a second ago, that storage must not be given away again.
    """

    node: str
    size: int
    created: int | None = None
    """The wall time at which the volume was created, or None if it is still being provisioned."""


_ClaimStorage = tuple[ClaimKey, Unreported]


class ClassProvisioning:
    """What one Pod would have provisioned from one StorageClass, on each row.

    `charged_bytes` is always the sum of the claims that `charge` has subtracted from `capacity` on the row.
    """

    def __init__(self, view: View, class_name: str, assumed: Assumed, own_claims: Collection[ClaimKey]) -> None:
        """`assumed` has the choices that were made for other Pods' claims. `own_claims` are this Pod's claims."""
        self.capacity = ClassCapacity(view, class_name, _unreported_storage(view, class_name, assumed, own_claims))
        self.charged_bytes = np.zeros(len(view.columns), np.int64)

    def charge(self, size: int, rows: Mask) -> Mask:
        """Charge a claim of `size` bytes on `rows`, and return those of them on which it does not fit."""
        lacks_capacity = self.capacity.charge(size, rows)
        self.charged_bytes += np.where(rows & ~lacks_capacity, size, 0)
        return lacks_capacity


class ClassCapacity:
    """The capacity of one class on every row, as one Pod's claims use it up.

    The Pod will get only one Node. So each row has its own copy of its reports, and a claim that is charged on one row
    takes nothing from another row that shares the report.
    """

    def __init__(self, view: View, storage_class: str, unreported: Iterable[Unreported]) -> None:
        reports = _cached_reports(view, storage_class)

        used_per_report = np.zeros(len(reports.capacity), np.int64)
        for storage in unreported:
            row = view.columns.row_of_name.get(storage.node)
            if row is not None:
                _charge_unreported(reports, used_per_report, row, storage)

        # Entry [k, row] of these three arrays belongs to the k-th report that selects the row.
        self._capacity = reports.capacity[reports.of_row]
        self._max_volume_size = reports.max_volume_size[reports.of_row]
        self._used = used_per_report[reports.of_row]
        self.last_charged_capacity = np.zeros(len(view.columns), np.int64)
        """For the score: the capacity of the report that was charged last on each row, or 0 if it states none."""

    def available(self) -> Int64s:
        """Return the size of the largest claim that fits on each row."""
        largest: Int64s = self._largest_claims().max(axis=0, initial=0)
        return largest

    def charge(self, size: int, rows: Mask) -> Mask:
        """Charge a claim of `size` bytes on `rows`, and return the rows on which it does not fit."""
        unserved = rows.copy()
        # Each round tries the next report of all rows at once.
        for largest_claim, used, capacity in zip(self._largest_claims(), self._used, self._capacity, strict=True):
            fits = unserved & (largest_claim >= size)
            used[fits] += size
            self.last_charged_capacity[fits] = np.where(capacity[fits] == NOT_STATED, 0, capacity[fits])
            unserved &= ~fits
        return unserved

    def _largest_claims(self) -> Int64s:
        """Return the largest claim that each report of each row still takes."""
        remaining = np.minimum(self._max_volume_size, self._capacity - self._used)
        # As in kube-scheduler, only `maximumVolumeSize` limits the first claim, even if `capacity` is smaller.
        return np.where(self._used > 0, remaining, self._max_volume_size)


# --- storage that the reports still show as free ------------------------------------------------------------------


def _unreported_storage(
    view: View, class_name: str, assumed: Assumed, own_claims: Collection[ClaimKey]
) -> list[Unreported]:
    """Return the unreported storage of other Pods' claims, ordered by claim.

    A claim is first chosen for provisioning, then being provisioned, and then bound to a new volume. If a claim shows
    up in several of these stages, only the latest counts.
    """
    index = view.index(StorageIndex)
    by_claim = dict(_chosen_for_provisioning(view, class_name, assumed))
    by_claim.update(_being_provisioned(index, class_name))
    by_claim.update(_newly_provisioned(view, index, class_name))

    other_claims = by_claim.keys() - own_claims
    return [by_claim[key] for key in sorted(other_claims)]


def _chosen_for_provisioning(view: View, class_name: str, assumed: Assumed) -> Iterator[_ClaimStorage]:
    """Yield the unbound claims for which Berth has decided to ask for a new volume."""
    for key, assumption in assumed.items():
        choice = assumption.value
        assert isinstance(choice, VolumeChoice)
        if choice.storage_class != class_name:
            continue
        claim = view.related(CLAIM, *key)
        if claim is None or not claim.volume:
            yield key, Unreported(choice.node, choice.size)


def _being_provisioned(index: StorageIndex, class_name: str) -> Iterator[_ClaimStorage]:
    """Yield the unbound claims whose annotation asks the provisioner for a volume on a Node."""
    for key, claim in index.provisioning.get(class_name, {}).items():
        yield key, Unreported(claim.selected_node or "", claim.request.size)


def _newly_provisioned(view: View, index: StorageIndex, class_name: str) -> Iterator[_ClaimStorage]:
    """Yield the claims that are bound to a volume which was created for them a short time ago."""
    for volume_name, volume in index.new_volumes.get(class_name, {}).items():
        assert volume.claim is not None
        key = volume.claim.namespace, volume.claim.name
        claim = view.related(CLAIM, *key)
        if claim is not None and claim.volume == volume_name and claim.selected_node:
            yield key, Unreported(claim.selected_node, volume.offer.size, created=volume.new_since)


def _charge_unreported(reports: "_Reports", used: Int64s, row: int, storage: Unreported) -> None:
    """Add another Pod's storage to `used`, for one of the reports of its Node that still show it as free."""
    report_numbers: list[int] = reports.of_row[:, row].tolist()
    if storage.created is not None:
        created = storage.created
        report_numbers = [number for number in report_numbers if _predates_volume(reports.renewed[number], created)]
    if not report_numbers:
        return
    charged = _choose_report(reports, report_numbers, used, storage.size)
    used[charged] = min(used.item(charged) + storage.size, MAX_UNITS)


def _predates_volume(renewed: int, created: int) -> bool:
    """Whether a report is known to be from before the creation of a volume, and so still shows its storage as free.

    Both times are whole seconds. A prompt driver renews its report in the second in which it creates the volume, often
    just before it, so an equal time counts as renewed.
    """
    return _UNKNOWN_TIME < renewed < created


def _choose_report(reports: "_Reports", report_numbers: list[int], used: Int64s, size: int) -> int:
    """Return the first of these reports that has `size` bytes left. If none has, return the first."""
    if len(report_numbers) == 1:
        return report_numbers[0]
    for number in report_numbers:
        remaining = reports.capacity[number] - used[number]
        if size <= min(reports.max_volume_size[number], remaining):
            return number
    return report_numbers[0]


def no_longer_new(related: Related) -> tuple[int, Related] | None:
    """Return the wall time at which a new volume stops counting against reports, and the object to store then.

    Return None for an object that is not a new volume.
    """
    volume = related.value
    if not isinstance(volume, VolumeFacts) or not volume.new_since:
        return None
    ends_at = volume.new_since + NEW_VOLUME_SECONDS * SECOND
    old_volume = replace(volume, new_since=0)
    return ends_at, replace(related, value=old_volume)


# --- the reports of each Node -------------------------------------------------------------------------------------


class _Reports(Frozen):
    """The reports of one class as arrays, numbered in name order.

    Each array has an extra last entry that fits nothing. NO_REPORT is -1, so as an index it selects that entry.
    """

    of_row: Rows
    """intp[K, N]: entry [k, row] is the k-th report that selects the row, or NO_REPORT."""
    capacity: Int64s
    """The free bytes of each report, or NOT_STATED if the driver does not state them."""
    max_volume_size: Int64s
    """The largest single volume that can be provisioned."""
    renewed: list[int]
    """The wall time of the driver's last write, or _UNKNOWN_TIME."""


def _cached_reports(view: View, storage_class: str) -> _Reports:
    """Return the reports of a class. The arrays are cached until any report changes."""
    index = view.index(StorageIndex)
    report_changes = index.changes[CSIStorageCapacity.kind]
    by_name = index.reports.get(storage_class, {})
    return cached(view, ("reports", storage_class), (index, report_changes), lambda: _build_arrays(view, by_name))


def _build_arrays(view: View, by_name: Mapping[tuple[str, str], CapacityReport]) -> _Reports:
    reports = [by_name[name] for name in sorted(by_name)]
    capacity = [NOT_STATED if report.capacity is None else report.capacity for report in reports]
    max_volume_sizes = [_largest_volume(report) for report in reports]
    renewed = [report.renewed for report in reports]
    return _Reports(
        of_row=_reports_by_row(view, reports),
        capacity=np.array([*capacity, 0], np.int64),
        max_volume_size=np.array([*max_volume_sizes, 0], np.int64),
        renewed=[*renewed, _UNKNOWN_TIME],
    )


def _largest_volume(report: CapacityReport) -> int:
    if report.largest_volume is not None:
        return report.largest_volume
    # Without `maximumVolumeSize`, the free capacity is the limit for one volume.
    return report.capacity or 0


def _reports_by_row(view: View, reports: Iterable[CapacityReport]) -> Rows:
    """Return `_Reports.of_row`: for each row, the numbers of the reports that select it."""
    # Entry i of these arrays says that report_numbers[i] selects the row rows[i].
    report_numbers, rows = affinity_row_pairs(view, [report.nodes for report in reports])
    # A stable sort puts the reports of each row side by side, and keeps them in name order.
    order = np.argsort(rows, kind="stable")
    report_numbers = report_numbers[order]
    rows = rows[order]

    # For the rows [2, 2, 5], the starts are [0, 0, 2] and the places are [0, 1, 0].
    start_of_row = np.searchsorted(rows, rows)
    place_in_row = np.arange(len(rows)) - start_of_row

    most_reports_per_row = place_in_row.max(initial=0) + 1
    of_row = np.full((most_reports_per_row, len(view.columns)), NO_REPORT, np.intp)
    of_row[place_in_row, rows] = report_numbers
    return of_row
