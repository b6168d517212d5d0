"""Everything at once on a real control plane: workloads, two replicas, faults, and an independent checker."""
