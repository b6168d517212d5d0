{{- $lease := .Values.leaderElection -}}
{{- if and (eq .Values.role "scheduler") (not $lease.leaseNamespace) (has $lease.leaseName (list "berth" (include "berth.fullname" .))) -}}
{{- /* Only Helm itself gets a list here. Argo CD before 3.4 would fail to create the hook, and never delete the release. */ -}}
{{- /* The kind is Secret because Helm lists those anyway, so the lookup needs no further right. */ -}}
{{- if lookup "v1" "Secret" (include "berth.namespace" .) "" -}}
# The server creates its Lease; this hook makes `helm uninstall` delete it. As an ordinary object of the release it
# could be replaced by an upgrade, which would let a second replica lead. A Lease that may be shared is left alone.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: {{ $lease.leaseName }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- end }}
