# The set-up "All Pods": Berth gets all new Pods that name no scheduler, except system Pods.
# Berth also preempts and allocates devices, and places no Runs. See docs/tasks/route-all-pods.md.
routing:
  enabled: true

kinds:
  pod: {mode: schedule}
  run: {mode: "off"}

# 5,000 Nodes and 150,000 Pods, the most that Kubernetes supports, take under half of this.
# See docs/reference/performance.md.
resources:
  limits: {memory: 4Gi}

# No routed Pod is bound while Berth is down, so none may evict Berth or keep it from starting.
priorityClassName: system-cluster-critical
extraObjects:
  # Outside kube-system, GKE admits this class only with a quota for it.
  - apiVersion: v1
    kind: ResourceQuota
    metadata: {name: berth-critical-pods, namespace: '{{ include "berth.namespace" . }}'}
    spec: &critical-pods
      hard: {pods: "100"}
      scopeSelector:
        matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-cluster-critical]}]
  # `helm uninstall` deletes that quota before it runs the Job that removes the taints. This one lasts as long as the Job.
  - apiVersion: v1
    kind: ResourceQuota
    metadata:
      name: berth-untaint
      namespace: '{{ include "berth.namespace" . }}'
      annotations: {helm.sh/hook: post-delete, helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"}
    spec: *critical-pods
