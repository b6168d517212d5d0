{{- if ne .Values.tls.mode "disabled" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "berth.fullname" . }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "berth.selector" . | nindent 4 }}
  ports:
    # Without appProtocol, Istio takes a port named grpc for plain text.
    - {name: grpc, port: {{ .Values.service.port }}, targetPort: grpc, appProtocol: tls}
    {{- with include "berth.extender" . | fromJson }}
    - {name: extender, port: {{ int .port }}, targetPort: extender}
    {{- end }}
---
# Every replica by its address: gRPC keeps one connection for all its calls, so callers balance over these themselves
# (dns:///NAME:50051 with round_robin).
apiVersion: v1
kind: Service
metadata:
  name: {{ include "berth.fullname" . }}-replicas
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "berth.selector" . | nindent 4 }}
  ports:
    - {name: grpc, port: 50051, targetPort: grpc, appProtocol: tls}
{{- end }}
{{- if .Values.metrics.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "berth.fullname" . }}-metrics
  namespace: {{ include "berth.namespace" . }}
  labels:
    {{- include "berth.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
  {{- with .Values.metrics.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  clusterIP: None
  selector: {{- include "berth.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: {{ .Values.metrics.port }}, targetPort: metrics}
{{- end }}
