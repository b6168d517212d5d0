{{- if .Values.askers -}}
{{- $connection := printf "%s-connection" (include "berth.fullname" .) -}}
{{- $accounts := dict -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $connection }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $connection }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $connection }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $connection }}}
subjects:
  {{- range .Values.askers }}
  {{- $_ := set $accounts .namespace (append (get $accounts .namespace | default list) .name) }}
  - {kind: ServiceAccount, name: {{ quote .name }}, namespace: {{ quote .namespace }}}
  {{- end }}
{{- range $namespace, $names := $accounts }}
---
# Only reads, and only in this namespace: the code of a Run has the account of its Runtime Pod.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "berth.fullname" $ }}-askers
  namespace: {{ quote $namespace }}
  labels: {{- include "berth.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "berth.viewer" $ }}}
subjects:
  {{- range $names }}
  - {kind: ServiceAccount, name: {{ quote . }}, namespace: {{ quote $namespace }}}
  {{- end }}
{{- end }}
{{- end }}
