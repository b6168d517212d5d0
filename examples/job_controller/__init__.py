"""An example job controller that schedules Pods in groups. It shows `berth.workload.builder` from end to end.

Read it and copy from it, but do not deploy it: it polls instead of watching, never deletes Pods, and writes no status.
Its handling of Workloads and groups is complete.
"""
