# The set-up "Replacement": Berth is the only scheduler, and also preempts and allocates devices.
# See docs/tasks/replace-kube-scheduler.md.

# No scheduler runs while Berth is down, so its own Pods name their Nodes. Put in two or more of yours.
nodeNames: [control-plane-1, control-plane-2]
# With this class, a kubelet whose Node is full evicts other Pods to start Berth.
priorityClassName: system-cluster-critical

# Berth and kube-scheduler share one Lease, so they never schedule at the same time.
leaderElection:
  leaseNamespace: kube-system
  leaseName: kube-scheduler

kinds:
  pod: {mode: schedule}

# 5,000 Nodes and 150,000 Pods, the most that Kubernetes supports, take under half of this.
# See docs/reference/performance.md.
resources:
  limits: {memory: 4Gi}

# kube-scheduler's defaults. To use your own file: --set-file schedulerConfig=FILE
schedulerConfig: |
  apiVersion: kubescheduler.config.k8s.io/v1
  kind: KubeSchedulerConfiguration
