"""The adapter that schedules Pods on Nodes."""
