# The set-up "kruntimes": Berth places Runs, and leaves Pods to kube-scheduler. See docs/tasks/migrating.md.

# Both schedulers share one Lease, so they never schedule at the same time.
leaderElection:
  leaseNamespace: kruntimes-system
  leaseName: kruntimes-scheduler.kruntimes.com

kinds:
  run: {mode: schedule, poolMetrics: 200}
  pod: {mode: "off"}
