{{- $secret := include "berth.tlsSecret" . -}}
{{- $names := include "berth.dnsNames" . | fromJsonArray -}}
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
