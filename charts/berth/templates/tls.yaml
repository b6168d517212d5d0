{{- $secret := include "berth.tlsSecret" . -}}
{{- $names := include "berth.dnsNames" . | fromJsonArray -}}
{{- $ca := .Values.tls.caBundle -}}
{{- if eq .Values.tls.mode "generated" -}}
{{- $before := lookup "v1" "Secret" (include "berth.namespace" .) $secret -}}
{{- $data := dict -}}
{{- if and $before $before.data (eq (dig "metadata" "annotations" "berth.dev/dns-names" "" $before) (join "," $names)) -}}
{{- $data = $before.data -}}
{{- else -}}
{{- $authority := genCA (printf "%s.%s" (include "berth.fullname" .) (include "berth.namespace" .)) 3650 -}}
{{- $pair := genSignedCert (include "berth.fullname" .) (list "127.0.0.1") $names 3650 $authority -}}
{{- $data = dict "ca.crt" ($authority.Cert | b64enc) "tls.crt" ($pair.Cert | b64enc) "tls.key" ($pair.Key | b64enc) -}}
{{- end -}}
{{- $ca = get $data "ca.crt" | b64dec -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
  annotations:
    # An upgrade keeps the certificate unless these change.
    berth.dev/dns-names: {{ join "," $names | quote }}
type: kubernetes.io/tls
data: {{- toYaml $data | nindent 2 }}
{{- else if eq .Values.tls.mode "certManager" -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $secret }}
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
spec:
  secretName: {{ $secret }}
  duration: {{ .Values.tls.certManager.duration }}
  dnsNames: {{- toYaml $names | nindent 4 }}
  ipAddresses: [127.0.0.1]
  privateKey: {rotationPolicy: Always}
  {{- $_ := required "tls.certManager.issuerRef: name the issuer" .Values.tls.certManager.issuerRef.name }}
  issuerRef: {{- toYaml .Values.tls.certManager.issuerRef | nindent 4 }}
{{- end }}
{{- if and .Values.askers (ne .Values.tls.mode "disabled") }}
{{- if not $ca }}
{{- $ca = lookup "v1" "Secret" (include "berth.namespace" .) $secret | dig "data" "ca.crt" "" | b64dec }}
{{- end }}
---
# What an asker needs to connect. It is in this file because each template would generate another CA.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "berth.fullname" . }}-connection
  namespace: {{ include "berth.namespace" . }}
  labels: {{- include "berth.labels" . | nindent 4 }}
data:
  address: {{ include "berth.fullname" . }}.{{ include "berth.namespace" . }}.svc:{{ .Values.service.port }}
  ca.crt: {{ required (printf "tls.caBundle: askers need the CA, and Helm finds none in the Secret %s: pass --set-file tls.caBundle=FILE" $secret) $ca | toJson }}
{{- end }}
