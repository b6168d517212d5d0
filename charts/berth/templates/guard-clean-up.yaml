{{- $name := printf "%s-clean-up" (include "berth.guardName" .) -}}
{{- $when := "post-delete" -}}
{{- $isNeeded := include "berth.guard" . -}}
{{- if and (not $isNeeded) .Release.IsUpgrade -}}
{{- /* The Secret shows that this upgrade turns the guard off. Helm reads Secrets anyway. */ -}}
{{- $when = "post-upgrade" -}}
{{- $isNeeded = lookup "v1" "Secret" (include "berth.namespace" .) (include "berth.guardName" .) -}}
{{- end -}}
{{- if and $isNeeded .Values.rbac.create -}}
{{- $hook := dict "helm.sh/hook" $when "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
# Removes the annotations of the Pods that were waiting for an eviction.
{{ include "berth.guardAccount" (dict "root" . "name" $name "annotations" $hook) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
  annotations:
    {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
spec:
  backoffLimit: 3
  template:
    metadata:
      labels: {{- toYaml (.Values.commonLabels | default dict) | nindent 8 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      {{- include "berth.guardPod" . | nindent 6 }}
      containers:
        - {{- include "berth.guardContainer" . | nindent 10 }}
          args: [guard, --clean-up, --events=off]
{{- end }}
