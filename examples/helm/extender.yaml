# The set-up "Extender": Berth places the Pods with `schedulerName: berth`, and kube-scheduler binds through Berth.
# See docs/tasks/extend-kube-scheduler.md.

# kube-scheduler binds nothing while Berth is down, so Berth's own Pods name their Nodes. Put in two or more of yours.
nodeNames: [control-plane-1, control-plane-2]
# With this class, a kubelet whose Node is full evicts other Pods to start Berth.
priorityClassName: system-cluster-critical

extender:
  enabled: true
kinds:
  pod: {mode: schedule}
  run: {mode: "off"}
