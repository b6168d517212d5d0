# WorkflowRuns of kruntimes, as far as the played controller reads and writes them.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: workflowruns.kruntimes.io
spec:
  group: kruntimes.io
  scope: Namespaced
  names: {kind: WorkflowRun, listKind: WorkflowRunList, plural: workflowruns, singular: workflowrun}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              required: [jobs]
              properties:
                jobs:
                  type: object
                  minProperties: 1
                  additionalProperties:
                    type: object
                    required: [steps]
                    properties:
                      runs-on: {type: string, minLength: 1}
                      needs: {type: array, items: {type: string}}
                      steps:
                        type: array
                        minItems: 1
                        items:
                          type: object
                          required: [name, run]
                          properties:
                            name: {type: string, minLength: 1}
                            run: {type: string}
            status:
              type: object
              properties:
                phase: {type: string, enum: [Pending, Running, Succeeded, Failed, Cancelled], default: Pending}
                jobs: {type: object, x-kubernetes-preserve-unknown-fields: true}
