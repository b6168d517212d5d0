{{- if eq .Values.driver "remote" -}}
{{- $name := printf "%s-driver" (include "berth.fullname" .) -}}
{{- $selector := include "berth.driverSelector" . | fromYaml -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- if .Values.rbac.create }}
---
# Rights on Berth's own API. The driver has none on the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "berth.labels" . | nindent 4 }}
rules:
  - apiGroups: [placement.berth.dev]
    resources: [queue]
    verbs: [update]
  - apiGroups: [placement.berth.dev]
    resources: [reservations, bindings]
    verbs: [create]
  {{- if .Values.driverFourCalls }}
  - apiGroups: [placement.berth.dev]
    resources: [placements]
    verbs: [get]
  - apiGroups: [placement.berth.dev]
    resources: [candidates]
    verbs: [list]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "berth.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ include "berth.namespace" . }}}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (dict) $selector (.Values.podLabels | default dict) (include "berth.labels" . | fromYaml) | toYaml | nindent 8 }}
      annotations:
        # These values can replace the CA. A driver reads it again when it connects, but a kubelet updates files late.
        checksum/tls: {{ toJson .Values.tls | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      {{- pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" | toYaml | nindent 6 }}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ set (deepCopy .) "labelSelector" (dict "matchLabels" $selector) | toJson }}
        {{- end }}
      {{- end }}
      securityContext: {{- include "berth.podSecurityContext" . | nindent 8 }}
      containers:
        - name: driver
          image: {{ include "berth.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - drive
            - --target={{ include "berth.fullname" . }}.{{ include "berth.namespace" . }}.svc:{{ int .Values.service.port }}
            - --tls-ca-file=/etc/berth/ca.crt
            - --token-file=/etc/berth/token
            {{- if .Values.driverFourCalls }}
            - --four-calls
            {{- end }}
            - --log-format={{ .Values.logFormat }}
            {{- if ne .Values.logLevel "info" }}
            - --log-level={{ .Values.logLevel }}
            {{- end }}
          resources: {{- toYaml (.Values.driverResources | default .Values.resources) | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - {name: credentials, mountPath: /etc/berth, readOnly: true}
      volumes:
        - name: credentials
          projected:
            sources:
              - serviceAccountToken: {audience: berth, path: token}
              - secret: {name: {{ include "berth.tlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
