# Workflows of kruntimes, as far as the played controller reads them.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: workflows.kruntimes.io
spec:
  group: kruntimes.io
  scope: Namespaced
  names: {kind: Workflow, listKind: WorkflowList, plural: workflows, singular: workflow}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              required: [jobs]
              properties:
                jobs: {type: object, x-kubernetes-preserve-unknown-fields: true}
