"""Feeds the queue from cluster events, hands out attempts, and requeues them."""
