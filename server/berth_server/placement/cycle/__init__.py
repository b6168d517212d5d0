"""The scheduling cycle of one item, and the steps that the cycle of a tree of groups shares with it.

Candidates are given as rows, and rejection reasons as codes: see `framework`.

Choosing and reserving a candidate:

- `plan`: the cycle, in numbered phases. Start here.
- `split_plan`: the same cycle in two halves, for a driver that calls Filter and Reserve.
- `evaluation`: whether one item would be placed, and where. `eventual_fit` asks whether a Run could ever be.
- `reserve`: creates and releases a reservation.
- `post_filter`: the extension point for an attempt that has found no place.
- `parts`: builds the objects that both cycles use.

What can hold back an item that fits:

- `left_to_callers`: the item is labelled for a controller to place.
- `caller_limits`: the caller already holds too much.
- `other_schedulers`: another scheduler may be binding to the same capacity. It also counts the Nodes that both use.
- `warm_ups`: its device selectors take long to evaluate.

Checking a reservation again, at a renewal or a bind:

- `validity`: whether it still fits, and which one ends if two conflict.

Calls that reserve nothing:

- `filter_and_score`: Filter and Score.
- `dry_run`: Plan as a dry run.
- `resource_quotas`: whether the API server would accept a manifest.

Building the results:

- `result_builders`: candidates, scores and rejections.
- `diagnosis`: why the candidates reject an item, and how close the best one came.
- `descriptions`: reservations, and the errors about them.
"""
