{{- with include "berth.namesTokenSecret" . -}}
# The cluster fills this Secret with the token of an account that has no rights. A token that Helm drew at random would
# differ in each rendering, and so in each sync of Argo CD.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ . }}
  namespace: {{ include "berth.namespace" $ }}
  labels: {{- include "berth.labels" $ | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  namespace: {{ include "berth.namespace" $ }}
  labels: {{- include "berth.labels" $ | nindent 4 }}
  annotations:
    kubernetes.io/service-account.name: {{ . }}
type: kubernetes.io/service-account-token
{{- end }}
