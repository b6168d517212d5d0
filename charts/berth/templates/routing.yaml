{{- with include "berth.routing" . | fromJson -}}
{{- $name := printf "%s-routing" (include "berth.fullname" $) -}}
{{- $config := include (print $.Template.BasePath "/config.yaml") $ | fromYaml | dig "data" "berth.yaml" "" | fromYaml -}}
# Gives new Pods that name no scheduler to Berth. The server predicts this rule in kinds/pod/router.py.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "berth.labels" $ | nindent 4 }}
    berth.dev/routing: "true"
  annotations:
    # For the command line, when it answers from a kubeconfig.
    berth.dev/config: {{ pick $config "kinds" "groups" "preemption" | toJson | quote }}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  paramKind: {apiVersion: v1, kind: Namespace}
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: {{ toJson .exemptNamespaces }}}
        {{- with .namespaces }}
        - {key: kubernetes.io/metadata.name, operator: In, values: {{ toJson . }}}
        {{- end }}
    objectSelector:
      matchExpressions:
        - {key: berth.dev/routing, operator: NotIn, values: ["false"]}
  matchConditions:
    # Berth's Pods are deleted first, and a finalizer can keep their namespace Terminating for long.
    - name: berth-is-not-being-deleted
      expression: "!has(params.metadata.deletionTimestamp)"
    - name: names-no-scheduler
      expression: object.spec.schedulerName in ["default-scheduler", "gke.io/optimize-utilization-scheduler"]
    - name: names-no-node
      expression: object.spec.?nodeName.orValue("") == ""
    - name: is-not-system-critical
      expression: object.spec.?priority.orValue(0) < 2000000000
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: {{ first $.Values.kinds.pod.schedulerNames | printf "Object{spec: Object.spec{schedulerName: %q}}" | quote }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "berth.labels" $ | nindent 4 }}
spec:
  policyName: {{ $name }}
  # Deleting the namespace removes Berth, but no cluster-wide object. Without its parameter, the policy stops routing.
  paramRef: {name: {{ include "berth.namespace" $ | quote }}, parameterNotFoundAction: Allow}
{{- end }}
