"""Everything at once on a real control plane: workloads, two replicas, faults, and an independent checker.

The soak has a real API server and controller manager, and eight fake Nodes that are too small for their workloads.
Deployments, Jobs, gangs and callers of the SDK come and go, with preemption, volumes and devices. Meanwhile the leader
is frozen or killed, the API server restarts, and a webhook delays or refuses Berth's writes. The package `checker`
imports nothing from Berth. `tests/cluster/test_churn.py` is a short run.

The soak stops at the first violation, and keeps the logs and etcd's data. `BERTH_SEED` repeats the workloads and the
order of the faults, but not their timing. There are three variants:

- `python -m testkit.soaks.churn 600 --no-faults` also requires that no gang stays partly bound, and that 95 % of the
  preemptors are bound, not counting those that a higher priority displaces.
- `BESIDE=extender`, `taint` or `none` gives half of the workloads to kube-scheduler, with that protection of freed
  capacity and no faults. With a protection, at most 10 % of the preemptors may lose their place.
- `BESIDE=routed` installs the chart's routing policy beside a stock kube-scheduler. Its only faults are failovers.
"""
