"""Dumps and replay: `berth dump` saves the scheduler's state, and `berth replay` repeats its recent decisions offline.

A dump has the cluster's objects, the queue, the recent decisions, and an undo log with which the state of each decision
can be restored. docs/reference/dump-format.md describes the format.

In reading order:

- `dump`: captures a dump, writes it as JSON, and reads it back.
- `registry`: the classes that a dump may contain, with their stored names.
- `encoding`: converts those classes to JSON and back.
- `format1`: renames the records of dumps in format 1.
- `old_values`: completes the values that older versions stored in a shorter form.
- `restore`: loads a dump into an empty service, and rewinds it.
- `replay`: repeats each decision, and compares the results.
"""
