# A class for urgent Runs, and a policy: to name a class in a Run or a WorkflowRun, a user needs the verb `use` on
# that class. Steps and called Workflows inherit the class of their owner, so only kruntimes may give them one.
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
      - {apiGroups: [kruntimes.io], apiVersions: ["*"], resources: [runs, workflowruns], operations: [CREATE, UPDATE]}
  variables:
    - {name: class, expression: "object.metadata.?labels['berth.dev/priority-class'].orValue('')"}
    - {name: old, expression: "oldObject == null ? '' : oldObject.metadata.?labels['berth.dev/priority-class'].orValue('')"}
    # For the new object and the old one: the WorkflowRuns from which it inherits, and the label that confirms them.
    - name: owners
      expression: >-
        [object, oldObject].map(o, o == null || (o.kind == 'Run' && !o.metadata.?labels['kruntimes.io/workflow-job'].hasValue())
          ? [] : o.metadata.?ownerReferences.orValue([]).filter(owner, owner.kind == 'WorkflowRun').map(owner,
            [string(owner.name), string(owner.uid), string(o.metadata.?labels['kruntimes.io/workflowrun-uid'].orValue(''))]))
  validations:
    - expression: >-
        variables.class == '' || variables.class == variables.old || authorizer.group('scheduling.k8s.io')
        .resource('priorityclasses').name(variables.class).check('use').allowed()
      message: you may not use this PriorityClass
    - expression: >-
        variables.owners[0].all(owner, owner in variables.owners[1]) || authorizer.group('kruntimes.io')
        .resource('workflowruns').subresource('status').namespace(request.namespace).check('patch').allowed()
      message: only kruntimes may make a WorkflowRun the owner of a step or of another WorkflowRun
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
