"""Past decisions: the ring that keeps them, the dump that exports them with the state, and their replay."""
