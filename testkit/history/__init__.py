"""Records for `berth history`.

- `objects`: builds finished Runs and WorkflowRuns with given times, and asks about them.
- `played`: records random work under the played kruntimes. `python -m testkit.history.played` writes the example.
"""
