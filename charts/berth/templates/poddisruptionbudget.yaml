{{- if and .Values.podDisruptionBudget.enabled (gt (int (include "berth.replicas" .)) 1) -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "berth.fullname" . }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
spec:
  minAvailable: {{ .Values.podDisruptionBudget.minAvailable }}
  selector:
    matchLabels: {{- include "berth.selector" . | nindent 6 }}
{{- end }}
