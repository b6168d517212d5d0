"""What all parts of the scheduler share: the view of the cluster, timers, attempts and writes."""
