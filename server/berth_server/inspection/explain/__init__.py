"""Explain and ExplainPending, the RPCs behind `berth why`: why an item waits, and what would help.

An answer has a reason (one word from a closed list), a cause (a clause with facts, such as "it needs 3 cpu, more than
is free") and remedies (changes that `inspection/remedies/` has proven). It works for the Pods of every scheduler.

In reading order:

- `pending`: the entry point. It explains one item, or all pending items by cause.
- `explainer`: evaluates one item, and builds its answer from the dry run.
- `run_notes`: the notes about a Run's position, its claim and its pool.
- `workflow_jobs`: what the jobs of a WorkflowRun are doing.
- `queue_view`: an item's entry, wait and position in the queue.
- `reason`: chooses the answer's reason and its sentence.
- `wait_cause`: the cause of an item, in a form that items with the same problem share.
- `causes`: finds that cause.
- `kube_scheduler`: the causes and caveats that follow from the rules of kube-scheduler.
- `reserved`: the causes that kubectl cannot show, which are reservations and nominations.
- `kept_room`: who keeps free capacity from an item.
- `advisor`: looks for a deeper cause, and adds the remedies.
- `expected_start`: estimates from declared run times when an item will start.
- `stalled`: finds workloads whose Pods were never created, and pending resizes.
"""
