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
{{- end }}
