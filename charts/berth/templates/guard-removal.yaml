{{- $name := include "berth.guardName" . -}}
{{- $when := "pre-delete" -}}
{{- $isNeeded := include "berth.guard" . -}}
{{- if and (not $isNeeded) .Release.IsUpgrade -}}
{{- /* The Secret shows that this upgrade turns the guard off. Helm reads Secrets anyway. */ -}}
{{- $when = "pre-upgrade" -}}
{{- $isNeeded = lookup "v1" "Secret" (include "berth.namespace" .) $name -}}
{{- end -}}
{{- if $isNeeded -}}
# The released Pods are deleted together with the guard. While one is busy, the guard refuses this object, so Helm stops
# at once and prints the refusal. Unlike a Job, this needs no image and no Node, and passes if the guard is down.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-removal
  namespace: {{ include "berth.namespace" . }}
  labels:
    {{- include "berth.labels" . | nindent 4 }}
    berth.dev/removes-guard: {{ $name }}
  annotations:
    helm.sh/hook: {{ $when }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
