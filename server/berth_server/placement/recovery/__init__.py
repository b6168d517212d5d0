"""Periodic checks that repair what events and attempts have missed. `app.upkeep` calls them.

- `sweep`: wakes unschedulable items that would fit, which means that a wake-up was lost. It retries trees too.
- `failing_pods`: pauses the Runtime Pods whose Runs keep failing.
- `rescue`: unassigns the Runs that their Runtime Pod cannot claim.
- `partial`: unassigns the members of gangs that are stuck below their minimum.
- `conflicts`: reports devices that are allocated twice.
- `parts`: builds the checks.
"""
