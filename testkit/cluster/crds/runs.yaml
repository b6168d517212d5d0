# Runs of kruntimes, as far as placement is concerned: what a test must be refused by the API server is validated.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: runs.kruntimes.io
spec:
  group: kruntimes.io
  scope: Namespaced
  names: {kind: Run, listKind: RunList, plural: runs, singular: run}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [runtime]
              properties:
                runtime: {type: string, minLength: 1, maxLength: 63}
                cancelRequested: {type: boolean}
                timeout: {type: string}
                resources:
                  type: object
                  properties:
                    requests:
                      type: object
                      additionalProperties: {x-kubernetes-int-or-string: true}
                workspace:
                  type: object
                  required: [name]
                  properties:
                    name: {type: string}
                    kind: {type: string}
                    apiGroup: {type: string}
                retryPolicy:
                  type: object
                  properties:
                    maxAttempts: {type: integer, minimum: 1}
                    backoff: {type: string}
                    retryableReasons: {type: array, items: {type: string}}
                affinity:
                  type: object
                  properties:
                    runAffinity: &terms
                      type: object
                      properties:
                        requiredDuringSchedulingIgnoredDuringExecution:
                          type: array
                          maxItems: 32
                          items: &term
                            type: object
                            required: [topologyKey]
                            properties:
                              topologyKey: {type: string}
                              labelSelector: {type: object, x-kubernetes-preserve-unknown-fields: true}
                        preferredDuringSchedulingIgnoredDuringExecution:
                          type: array
                          maxItems: 32
                          items:
                            type: object
                            required: [weight, runAffinityTerm]
                            properties:
                              weight: {type: integer, minimum: 1, maximum: 100}
                              runAffinityTerm: *term
                    runAntiAffinity: *terms
            status:
              type: object
              properties:
                phase:
                  type: string
                  enum: ["", Pending, Scheduled, Running, Ready, Succeeded, Failed, Timeout, Cancelled]
                assignedPod: {type: string}
                assignedPodUID: {type: string}
                attempt: {type: integer, minimum: 1}
                message: {type: string, maxLength: 4096}
                startTime: {type: string, format: date-time}
                completionTime: {type: string, format: date-time}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    # Another component's newer field must survive our writes, so it must be storable.
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      type: {type: string, maxLength: 316}
                      status: {type: string, enum: ["True", "False", Unknown]}
                      reason: {type: string, maxLength: 1024}
                      message: {type: string, maxLength: 32768}
                      lastTransitionTime: {type: string, format: date-time}
