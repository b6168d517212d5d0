"""Serves callers: controllers that reserve through the API, prepare something, and only then bind.

A driver binds at once, and the queue retries for it. A caller relies on its reservation for seconds or hours. So the
reservation must be renewable, must survive a change of leader, and must report truthfully why it has ended.

Getting a reservation:

- `wait_for_reservation`: WaitForReservation, which waits in the queue.
- `wait_subjects`: looks up the item or tree of such a call, and its reservations.
- `turns`: keeps a caller's position in the queue between two such calls, until it is served or releases it.
- `new_claims`: waits for the claims of a Pod that was just created.
- `outcomes`: what Plan, ReserveGroup and BindGroup do in addition for a caller.

Keeping it:

- `renewal`: extends holds, and ends those that no longer fit.
- `recheck_marks`: marks the holds that a renewal must check.
- `end_causes`: remembers why a hold has ended.

Passing it to another item:

- `transfer`: TransferReservation.

Through a change of leader:

- `records`: stores a hold in the status of its Pods.
- `restore`: restores the stored holds.

`parts` builds all of these.
"""
