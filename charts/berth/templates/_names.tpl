{{- define "berth.name" -}}
{{- default .Chart.Name .Values.nameOverride | lower | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "berth.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 50 | trimSuffix "-" -}}
{{- else if contains (include "berth.name" .) .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "berth.name" .) | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "berth.namespace" -}}
{{- default .Release.Namespace .Values.namespaceOverride -}}
{{- end -}}

{{- define "berth.selector" -}}
app.kubernetes.io/name: {{ include "berth.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "berth.labels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{ include "berth.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "berth.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "berth.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- required "serviceAccount.name: name the account that is used, or let the chart create one" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "berth.image" -}}
{{- $image := .Values.image -}}
{{- if $image.digest -}}
{{- printf "%s@%s" $image.repository $image.digest -}}
{{- else -}}
{{- printf "%s:%s" $image.repository (default .Chart.AppVersion $image.tag) -}}
{{- end -}}
{{- end -}}

{{- define "berth.leaseNamespace" -}}
{{- default (include "berth.namespace" .) .Values.leaderElection.leaseNamespace -}}
{{- end -}}

{{- define "berth.tlsSecret" -}}
{{- if eq .Values.tls.mode "secret" -}}
{{- required "tls.secretName: name the Secret that has the certificate" .Values.tls.secretName -}}
{{- else -}}
{{- printf "%s-tls" (include "berth.fullname" .) -}}
{{- end -}}
{{- end -}}

{{/* Every name by which callers may know the two Services. */}}
{{- define "berth.dnsNames" -}}
{{- $name := include "berth.fullname" . -}}
{{- $names := list "localhost" -}}
{{- range list $name (print $name "-replicas") -}}
{{- $host := printf "%s.%s" . (include "berth.namespace" $) -}}
{{- $names = concat $names (list . $host (print $host ".svc") (print $host ".svc.cluster.local")) -}}
{{- end -}}
{{- concat $names .Values.tls.extraNames | toJson -}}
{{- end -}}

{{/* The name of the read-only account and its role; empty if there is none. */}}
{{- define "berth.viewer" -}}
{{- if and .Values.rbac.create .Values.rbac.viewer (eq .Values.auth "kubernetes") (ne .Values.tls.mode "disabled") -}}
{{- include "berth.fullname" . }}-viewer
{{- end -}}
{{- end -}}

{{/* Selects the Pod of `helm test`, which the selector of the Services must not match. */}}
{{- define "berth.testSelector" -}}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: test
{{- end -}}

{{/* Selects the Pods of the remote driver. Their name differs, so that the Services do not match them. */}}
{{- define "berth.driverSelector" -}}
app.kubernetes.io/name: {{ include "berth.name" . | trunc 56 }}-driver
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* Not empty if objects of the Prometheus Operator can be rendered. */}}
{{- define "berth.monitored" -}}
{{- if not .Values.metrics.enabled -}}
{{- else if or (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1") (eq .Values.metrics.renderMode "alwaysRender") -}}
true
{{- else if eq .Values.metrics.renderMode "failIfMissing" -}}
{{- fail "metrics.renderMode: the cluster does not serve monitoring.coreos.com/v1: install the Prometheus Operator" -}}
{{- end -}}
{{- end -}}

{{/* The Secret that the chart creates for the metrics that name tenants. Empty if it needs none. */}}
{{- define "berth.namesTokenSecret" -}}
{{- $pools := dig "poolMetrics" .Values.kinds.run.poolMetrics (((.Values.config).kinds).run | default dict) -}}
{{- if and $pools .Values.metrics.enabled (not .Values.metrics.tokenSecretName) (not .Values.metrics.publicNames) -}}
{{ include "berth.fullname" . }}-metrics-token
{{- end -}}
{{- end -}}
