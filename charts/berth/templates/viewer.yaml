{{- with include "berth.viewer" . -}}
# Read access to Berth's own API, and to nothing on the API server. Bind the role to your users, in one namespace or in
# all. The account is for `helm test` and for the commands in the notes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ . }}
  labels: {{- include "berth.labels" $ | nindent 4 }}
rules:
  - apiGroups: [placement.berth.dev]
    resources: [placements]
    verbs: [get]
  - apiGroups: [placement.berth.dev]
    resources: [items, candidates, reservations, pending]
    verbs: [list]
  - apiGroups: [placement.berth.dev]
    resources: [decisions]
    verbs: [watch]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ . }}
  namespace: {{ include "berth.namespace" $ }}
  labels: {{- include "berth.labels" $ | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ . }}
  labels: {{- include "berth.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ . }}}
subjects:
  - {kind: ServiceAccount, name: {{ . }}, namespace: {{ include "berth.namespace" $ }}}
{{- if ne (include "berth.podMode" $) "off" }}
---
# `berth why` quotes these only to a caller who may list them. Berth's own account has the same rights. They are in a
# role of their own, so that the users of the role above get nothing on the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ . }}-why
  labels: {{- include "berth.labels" $ | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [events, replicationcontrollers], verbs: [list]}
  - {apiGroups: [apps], resources: [deployments, replicasets, statefulsets, daemonsets], verbs: [list]}
  - {apiGroups: [batch], resources: [jobs, cronjobs], verbs: [list]}
  - {apiGroups: [kueue.x-k8s.io], resources: [workloads], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ . }}-why
  labels: {{- include "berth.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ . }}-why}
subjects:
  - {kind: ServiceAccount, name: {{ . }}, namespace: {{ include "berth.namespace" $ }}}
{{- end }}
{{- end }}
