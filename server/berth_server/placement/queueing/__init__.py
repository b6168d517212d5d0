"""Feeds the queue from cluster events, hands its entries to drivers, and requeues them after each attempt."""
