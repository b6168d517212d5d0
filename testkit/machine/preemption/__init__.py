"""The state machine for preemption. It shares the network, the loop and the faults with the one for placement."""
