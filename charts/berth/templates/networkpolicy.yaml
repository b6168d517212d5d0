{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "berth.fullname" . }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "berth.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
    {{- with .Values.networkPolicy.egress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    # A standby forwards calls to the leader.
    - ports: [{port: 50051}]
      to:
        - podSelector:
            matchLabels: {{- include "berth.selector" . | nindent 14 }}
  # The kubelet's probes need no rule: a Pod's own Node always reaches it.
  ingress:
    - ports: [{port: grpc}]
      {{- with .Values.networkPolicy.callers }}
      from:
        {{- toYaml . | nindent 8 }}
        - podSelector:
            matchLabels: {{- include "berth.testSelector" $ | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "berth.selector" $ | nindent 14 }}
        {{- if eq $.Values.driver "remote" }}
        - podSelector:
            matchLabels: {{- include "berth.driverSelector" $ | nindent 14 }}
        {{- end }}
      {{- end }}
    {{- if and (include "berth.extender" . | fromJson) (ne .Values.tls.mode "disabled") }}
    # kube-scheduler usually runs on a host's network, which no selector matches. It needs a client certificate.
    - ports: [{port: extender}]
    {{- end }}
    {{- if .Values.metrics.enabled }}
    - ports: [{port: metrics}]
      {{- with .Values.networkPolicy.scrapers }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
