"""Preemption: plans which items to evict for a waiting item or group."""
