{{- $extender := include "berth.extender" . | fromJson -}}
{{- if and $extender .Values.rbac.create (eq .Values.auth "kubernetes") (ne .Values.tls.mode "disabled") -}}
# Lets kube-scheduler call Berth's extender. It grants nothing on the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "berth.fullname" . }}-extender
  labels: {{- include "berth.labels" . | nindent 4 }}
rules:
  - apiGroups: [placement.berth.dev]
    resources: [placements]
    verbs: [get]
  - apiGroups: [placement.berth.dev]
    resources: [candidates]
    verbs: [list]
  - apiGroups: [placement.berth.dev]
    resources: [bindings]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "berth.fullname" . }}-extender
  labels: {{- include "berth.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "berth.fullname" . }}-extender}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: {{ quote $extender.clientName }}}
{{- end }}
