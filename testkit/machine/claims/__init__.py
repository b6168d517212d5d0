"""The state machine of claims: PreBind, and the volumes and devices that it hands out, under faults and failovers."""
