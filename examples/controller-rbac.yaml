# The account of a controller that places the Pods, Runs and gangs of the namespace team-a through Berth.
apiVersion: v1
kind: ServiceAccount
metadata: {name: placing-controller, namespace: team-a}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: placing-controller, namespace: team-a}
rules:
  - apiGroups: [placement.berth.dev]
    resources: [placements]
    verbs: [get]
  - apiGroups: [placement.berth.dev]
    resources: [reservations, bindings]
    verbs: [create]
  - apiGroups: [placement.berth.dev]
    resources: [items]
    verbs: [list]
  # The controller finds its work in the Kubernetes API.
  - apiGroups: ["", kruntimes.io]
    resources: [pods, runs]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: placing-controller, namespace: team-a}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: placing-controller}
subjects:
  - {kind: ServiceAccount, name: placing-controller, namespace: team-a}
---
# Nodes belong to no namespace. A controller that leaves the choice to Berth needs neither of the next two objects.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: placing-controller}
rules:
  - apiGroups: [placement.berth.dev]
    resources: [candidates]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: placing-controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: placing-controller}
subjects:
  - {kind: ServiceAccount, name: placing-controller, namespace: team-a}
