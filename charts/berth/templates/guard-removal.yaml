{{- $name := include "berth.guardName" . -}}
{{- $when := "pre-delete" -}}
{{- $isNeeded := include "berth.guard" . -}}
{{- if and (not $isNeeded) .Release.IsUpgrade -}}
{{- /* The Secret shows that this upgrade turns the guard off. Helm reads Secrets anyway. */ -}}
{{- $when = "pre-upgrade" -}}
{{- $isNeeded = lookup "v1" "Secret" (include "berth.namespace" .) (include "berth.guardSecretName" .) -}}
{{- end -}}
{{- /* Only Helm itself gets a list here, as in lease.yaml. Argo CD would run the hook, and could hang on it. */ -}}
{{- if and $isNeeded (lookup "v1" "Secret" (include "berth.namespace" .) "") -}}
{{- /* The namespace may be gone before the uninstall, and a ClusterRole needs none. This one grants nothing. */ -}}
{{- $isClusterRole := and (eq $when "pre-delete") .Values.rbac.create -}}
# The released Pods are deleted together with the guard. While one is busy, the guard refuses this object, so Helm stops
# at once and prints the refusal. Unlike a Job, this needs no image and no Node, and passes if the guard is down.
apiVersion: {{ $isClusterRole | ternary "rbac.authorization.k8s.io/v1" "v1" }}
kind: {{ $isClusterRole | ternary "ClusterRole" "ConfigMap" }}
metadata:
  name: {{ $name }}-removal
  {{- if not $isClusterRole }}
  namespace: {{ include "berth.namespace" . }}
  {{- end }}
  labels:
    {{- include "berth.labels" . | nindent 4 }}
    berth.dev/removes-guard: {{ $name }}
  annotations:
    helm.sh/hook: {{ $when }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
