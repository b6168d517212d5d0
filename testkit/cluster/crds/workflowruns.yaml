# WorkflowRuns of kruntimes, as far as Berth and the played controller read and write them.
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
              x-kubernetes-validations:
                - rule: self.jobs == oldSelf.jobs
                  message: jobs is immutable
                - rule: self.jobs.all(job, !has(self.jobs[job].needs) || self.jobs[job].needs.all(other, other in self.jobs))
                  message: a job can need only jobs that exist
              properties:
                cancelRequested: {type: boolean}
                jobs:
                  type: object
                  minProperties: 1
                  maxProperties: 64
                  additionalProperties:
                    type: object
                    properties:
                      uses: {type: string}
                      runs-on: {type: string, minLength: 1}
                      needs: {type: array, maxItems: 64, items: {type: string, maxLength: 63}}
                      steps:
                        type: array
                        minItems: 1
                        items:
                          type: object
                          required: [name]
                          properties:
                            name: {type: string, minLength: 1}
                            run: {type: string}
                            uses: {type: string}
            status:
              type: object
              properties:
                phase: {type: string, enum: [Pending, Running, Succeeded, Failed, Cancelled], default: Pending}
                jobs: {type: object, x-kubernetes-preserve-unknown-fields: true}
