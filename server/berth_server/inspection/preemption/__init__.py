"""Previews of preemption: who would be evicted for an item or a group. Nothing here changes the state."""
