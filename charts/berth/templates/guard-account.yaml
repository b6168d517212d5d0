{{- if include "berth.guard" . -}}
{{- $name := include "berth.guardName" . -}}
{{- $namespace := include "berth.namespace" . -}}
{{- $labels := merge (dict "app.kubernetes.io/component" "berth-guard") (include "berth.labels" . | fromYaml) -}}
{{- $metadata := dict "name" $name "labels" $labels -}}
# An account that may mark and delete Runtime Pods, and no others.
apiVersion: v1
kind: ServiceAccount
metadata: {{- merge (dict "namespace" $namespace) $metadata | toYaml | nindent 2 }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{- toYaml $metadata | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, patch, delete]
  # Only for dry runs, which show whether a disruption budget keeps a Pod.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations]
    resourceNames: [{{ $name }}]
    verbs: [get]
  - apiGroups: [kruntimes.io]
    resources: [runs, persistentworkspaces]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [replicasets]
    verbs: [get]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [kruntimes-scheduler.kruntimes.com]
    verbs: [list]
  {{- if .Values.events }}
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $namespace }}}
{{- end }}
---
# A role cannot select Pods by their labels, so this policy narrows it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    # The API server's defaults are spelled out, so that the stored policy does not differ from this one.
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [UPDATE, DELETE], scope: "*"}
      - {apiGroups: [""], apiVersions: [v1], resources: [pods/eviction], operations: [CREATE], scope: "*"}
  matchConditions:
    - name: from-the-guard
      expression: request.userInfo.username == "system:serviceaccount:{{ $namespace }}:{{ $name }}"
  validations:
    - expression: request.operation != "CREATE" || request.dryRun
      message: the guard may evict only in a dry run
      reason: Forbidden
    - expression: >-
        request.operation == "CREATE" ||
        oldObject.metadata.name.startsWith("runtime-") && has(oldObject.metadata.labels.runtime)
        && oldObject.metadata.labels.?app.orValue("") == "kruntimes-" + oldObject.metadata.labels.runtime
      message: the guard may change and delete only the Runtime Pods of kruntimes
      reason: Forbidden
    - expression: request.operation != "UPDATE" || object.spec == oldObject.spec
      message: the guard may change only the metadata of a Pod
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
