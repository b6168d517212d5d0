"""Calls the placement service as its callers do.

- `errors`: catches the error of a call that the service must refuse.
- `extender`: calls the extender's filter and bind on a harness.
- `held_needs`: lists what Berth can hold for a waiting Pod, and the ways in which a hold begins.
- `holders`: acts as a caller that holds a Pod or a gang.
- `listing`: merges the pages of a list.
- `replays`: dumps a harness, and replays the dump.
- `simulating`: calls Simulate on a harness, and detects side effects.
"""
