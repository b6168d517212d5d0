{{- if and .Values.metrics.serviceMonitor.enabled (include "berth.monitored" .) -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "berth.fullname" . }}
  namespace: {{ include "berth.namespace" . }}
  labels:
    {{- include "berth.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "berth.selector" . | nindent 6 }}
      app.kubernetes.io/component: metrics
  namespaceSelector: {matchNames: [{{ include "berth.namespace" . }}]}
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      scrapeTimeout: {{ .Values.metrics.serviceMonitor.scrapeTimeout }}
      {{- if .Values.metrics.tls }}
      scheme: https
      tlsConfig:
        serverName: {{ printf "%s.%s.svc" (include "berth.fullname" .) (include "berth.namespace" .) }}
        ca: {secret: {name: {{ include "berth.tlsSecret" . }}, key: ca.crt}}
      {{- end }}
      {{- with .Values.metrics.tokenSecretName | default (include "berth.namesTokenSecret" .) }}
      authorization: {credentials: {name: {{ . }}, key: token}}
      {{- end }}
      {{- with .Values.metrics.serviceMonitor.relabelings }}
      relabelings: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.metrics.serviceMonitor.metricRelabelings }}
      metricRelabelings: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
