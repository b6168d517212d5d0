# A second scheduler, for the Pods with `schedulerName: berth`. See docs/tasks/choose-a-setup.md.
# Give those Pods Nodes of their own: on a shared Node, Berth and kube-scheduler can both take the same capacity.
kinds:
  pod: {mode: schedule}
  run: {mode: "off"}
