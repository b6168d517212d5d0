{{- $apiVersion := semverCompare "<1.29.0-0" .Capabilities.KubeVersion.Version | ternary "v1beta3" "v1" | printf "flowcontrol.apiserver.k8s.io/%s" -}}
{{- if and .Values.rbac.create (eq .Values.role "scheduler") .Values.leaderElection.flowSchema -}}
# Keeps Lease renewals out of the queues of Berth's own binds. The built-in FlowSchemas for leader election match only
# the ServiceAccounts of kube-system, and not the verb patch.
apiVersion: {{ $apiVersion }}
kind: FlowSchema
metadata:
  name: {{ include "berth.fullname" . }}-lease
  labels: {{- include "berth.labels" . | nindent 4 }}
spec:
  priorityLevelConfiguration: {name: leader-election}
  matchingPrecedence: 200
  distinguisherMethod: {type: ByUser}
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount: {name: {{ include "berth.serviceAccount" . }}, namespace: {{ include "berth.namespace" . }}}
      resourceRules:
        - apiGroups: [coordination.k8s.io]
          resources: [leases]
          namespaces: [{{ include "berth.leaseNamespace" . | quote }}]
          verbs: [get, create, update, patch]
{{- end }}
{{- if include "berth.ranksAsScheduler" . }}
---
# Gives Berth the priority level of kube-scheduler. A ServiceAccount outside kube-system otherwise shares workload-low
# with every operator, so binds would wait behind their slow writes.
apiVersion: {{ $apiVersion }}
kind: FlowSchema
metadata:
  name: {{ include "berth.fullname" . }}-scheduler
  labels: {{- include "berth.labels" . | nindent 4 }}
spec:
  priorityLevelConfiguration: {name: workload-high}
  matchingPrecedence: 800
  distinguisherMethod: {type: ByNamespace}
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount: {name: {{ include "berth.serviceAccount" . }}, namespace: {{ include "berth.namespace" . }}}
      resourceRules:
        - {apiGroups: ["*"], resources: ["*"], verbs: ["*"], namespaces: ["*"], clusterScope: true}
{{- end }}
