{{- if include "berth.guard" . -}}
{{- $name := include "berth.guardName" . -}}
{{- $secretName := include "berth.guardSecretName" . -}}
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
    verbs: [get, watch, patch]
  - apiGroups: [kruntimes.io]
    resources: [runs, workflowruns]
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- merge (dict "namespace" $namespace) $metadata | toYaml | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $secretName }}]
    verbs: [get, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- merge (dict "namespace" $namespace) $metadata | toYaml | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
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
---
# A role cannot select fields either. Whoever could change a webhook's rules or address could see and refuse any request.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{- merge (dict "name" $secretName) $metadata | toYaml | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [secrets], resourceNames: [{{ $secretName }}], operations: [UPDATE], scope: "*"}
      - apiGroups: [admissionregistration.k8s.io]
        apiVersions: [v1]
        resources: [validatingwebhookconfigurations]
        resourceNames: [{{ $name }}]
        operations: [UPDATE]
        scope: "*"
  matchConditions:
    - name: from-the-guard
      expression: request.userInfo.username == "system:serviceaccount:{{ $namespace }}:{{ $name }}"
  variables:
    - {name: new, expression: dyn(object)}
    - {name: old, expression: dyn(oldObject)}
  validations:
    - expression: >-
        {{ include "berth.equalExcept" (list "variables.new" "variables.old" "metadata" "data" "webhooks") }}
        && {{ include "berth.equalExcept" (list "variables.new.metadata" "variables.old.metadata" "managedFields" "generation") }}
      message: the guard may change only the data of its Secret, and the caBundle and the path of its webhooks
      reason: Forbidden
    - expression: >-
        request.resource.resource == "secrets"
        || variables.new.webhooks.map(w, w.name) == variables.old.webhooks.map(w, w.name)
        && variables.new.webhooks.all(new, variables.old.webhooks.all(old, new.name != old.name ||
        {{ include "berth.equalExcept" (list "new" "old" "clientConfig") }}
        && {{ include "berth.equalExcept" (list "new.clientConfig" "old.clientConfig" "caBundle" "service") }}
        && {{ include "berth.equalExcept" (list "new.clientConfig.service" "old.clientConfig.service" "path") }}
        && new.clientConfig.service.?path.orValue("/").matches("^/[a-z0-9]*$")))
      message: the guard may change only the caBundle and the path of its webhooks
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{- merge (dict "name" $secretName) $metadata | toYaml | nindent 2 }}
spec:
  policyName: {{ $secretName }}
  validationActions: [Deny]
{{- end }}
