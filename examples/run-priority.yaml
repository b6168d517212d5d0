# A class for urgent Runs, and a policy: to name a class in a Run, a user needs the verb `use` on that class.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: urgent}
value: 1000
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: run-priority}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [kruntimes.io], apiVersions: ["*"], resources: [runs], operations: [CREATE, UPDATE]}
  variables:
    - {name: class, expression: "object.metadata.?labels['berth.dev/priority-class'].orValue('')"}
    - {name: old, expression: "oldObject == null ? '' : oldObject.metadata.?labels['berth.dev/priority-class'].orValue('')"}
  validations:
    - expression: >-
        variables.class == '' || variables.class == variables.old || authorizer.group('scheduling.k8s.io')
        .resource('priorityclasses').name(variables.class).check('use').allowed()
      message: you may not use this PriorityClass
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: run-priority}
spec: {policyName: run-priority, validationActions: [Deny]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: use-urgent}
rules:
  - {apiGroups: [scheduling.k8s.io], resources: [priorityclasses], resourceNames: [urgent], verbs: [use]}
