{{- $encrypted := ne .Values.tls.mode "disabled" -}}
{{- $extender := ternary (include "berth.extender" . | fromJson) dict $encrypted -}}
{{- /* Secret files belong to root and to the fsGroup. Without one, the server can read them only as "other". */ -}}
{{- $secretMode := hasKey (include "berth.podSecurityContext" . | fromYaml) "fsGroup" | ternary "0440" "0444" -}}
{{- /* A Pod template has only one nodeName, so each of nodeNames gets its own Deployment. */ -}}
{{- range $index, $node := .Values.nodeNames | default (list "") }}
{{- with $ }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "berth.fullname" . }}{{ if $node }}-{{ $index }}{{ end }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
spec:
  replicas: {{ empty $node | ternary .Values.replicaCount 1 }}
  {{- /* A deleted Pod has left the Service, but can still win the Lease, and some callers could then not reach the leader.
  So a rollout deletes the next Pod only when the last one has stopped, and its successor has had 3 s to take over. */}}
  minReadySeconds: {{ add .Values.preStopSleepSeconds 3 }}
  {{- /* Helm merges in the default rollingUpdate, which the API server refuses beside Recreate. */}}
  strategy: {{- eq .Values.strategy.type "Recreate" | ternary (pick .Values.strategy "type") .Values.strategy | toYaml | nindent 4 }}
  selector:
    matchLabels: {{- include "berth.selector" . | nindent 6 }}
      {{- if $node }}
      berth.dev/replica: {{ quote $index }}
      {{- end }}
  template:
    metadata:
      labels:
        {{- include "berth.labels" . | nindent 8 }}
        {{- if $node }}
        berth.dev/replica: {{ quote $index }}
        {{- end }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # A change of the configuration brings new Pods; certificates are read again without.
        checksum/config: {{ include (print $.Template.BasePath "/config.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with $node }}
      nodeName: {{ quote . }}
      {{- end }}
      serviceAccountName: {{ include "berth.serviceAccount" . }}
      automountServiceAccountToken: true
      # They would be named BERTH_*, like the server's own variables.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- include "berth.podSecurityContext" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{- toYaml (merge (dict) . (dict "labelSelector" (dict "matchLabels" (include "berth.selector" $ | fromYaml)))) | nindent 10 }}
        {{- end }}
      {{- end }}
      containers:
        - name: berth
          image: {{ include "berth.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            - --config=/etc/berth/config/berth.yaml
            {{- if $encrypted }}
            # An IPv6 address needs the brackets, and an IPv4 address may have them.
            - --advertise=[$(POD_IP)]:50051
            {{- end }}
            {{- if include "berth.namesTokenSecret" . }}
            # Not in the ConfigMap: a Pod of the previous release reads that too, and would refuse to restart.
            - --metrics-names-token-file=/etc/berth/metrics/token
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: grpc, containerPort: 50051}
            - {name: health, containerPort: 50052}
            {{- with $extender }}
            - {name: extender, containerPort: {{ int .port }}}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: {{ .Values.metrics.port }}}
            {{- end }}
          startupProbe:
            grpc: {port: 50052}
            {{- toYaml .Values.startupProbe | nindent 12 }}
          livenessProbe:
            grpc: {port: 50052}
            {{- toYaml .Values.livenessProbe | nindent 12 }}
          readinessProbe:
            grpc: {port: 50052, service: berth.v1.PlacementService}
            {{- toYaml .Values.readinessProbe | nindent 12 }}
          {{- with .Values.preStopSleepSeconds }}
          lifecycle:
            preStop: {exec: {command: [sleep, {{ quote . }}]}}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/berth/config, readOnly: true}
            {{- if $encrypted }}
            - {name: tls, mountPath: /etc/berth/tls, readOnly: true}
            {{- end }}
            {{- if $extender }}
            - {name: extender-ca, mountPath: /etc/berth/extender, readOnly: true}
            {{- end }}
            {{- if or .Values.metrics.tokenSecretName (include "berth.namesTokenSecret" .) }}
            - {name: metrics-token, mountPath: /etc/berth/metrics, readOnly: true}
            {{- end }}
            {{- if .Values.socket.enabled }}
            - {name: socket, mountPath: /run/berth}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "berth.fullname" . }}}
        {{- if $encrypted }}
        - name: tls
          secret: {secretName: {{ include "berth.tlsSecret" . }}, defaultMode: {{ $secretMode }}}
        {{- end }}
        {{- with $extender }}
        - name: extender-ca
          configMap: {name: {{ quote .clientCAConfigMap }}}
        {{- end }}
        {{- with .Values.metrics.tokenSecretName }}
        - name: metrics-token
          secret: {secretName: {{ . }}, defaultMode: {{ $secretMode }}}
        {{- end }}
        {{- with include "berth.namesTokenSecret" . }}
        # Without this Secret, Berth still schedules, and shows nobody the names.
        - name: metrics-token
          secret: {secretName: {{ . }}, defaultMode: {{ $secretMode }}, optional: true}
        {{- end }}
        {{- if .Values.socket.enabled }}
        - {name: socket, emptyDir: {}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
