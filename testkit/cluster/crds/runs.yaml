# Runs of kruntimes, as far as placement is concerned: the fields that Berth reads or writes, with the rules that
# kruntimes has for them. tests/cluster/test_kruntimes_crds.py compares the verdicts with those of the real CRD.
# It has today's fields. `crds_of` in ../kruntimes.py also gives those of an earlier generation.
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
              required: [runtime, mode]
              x-kubernetes-validations:
                - rule: 'has(self.runtime) ? has(oldSelf.runtime) && self.runtime == oldSelf.runtime : !has(oldSelf.runtime)'
                  message: runtime is immutable
                - rule: 'has(self.mode) ? has(oldSelf.mode) && self.mode == oldSelf.mode : !has(oldSelf.mode)'
                  message: mode is immutable
                - rule: 'has(self.timeout) ? has(oldSelf.timeout) && self.timeout == oldSelf.timeout : !has(oldSelf.timeout)'
                  message: timeout is immutable
                - rule: 'has(self.retryPolicy) ? has(oldSelf.retryPolicy) && self.retryPolicy == oldSelf.retryPolicy : !has(oldSelf.retryPolicy)'
                  message: retryPolicy is immutable
                - rule: 'has(self.resources) ? has(oldSelf.resources) && self.resources == oldSelf.resources : !has(oldSelf.resources)'
                  message: resources is immutable
                - rule: 'has(self.workspace) ? has(oldSelf.workspace) && self.workspace == oldSelf.workspace : !has(oldSelf.workspace)'
                  message: workspace is immutable
                - rule: 'has(self.affinity) ? has(oldSelf.affinity) && self.affinity == oldSelf.affinity : !has(oldSelf.affinity)'
                  message: affinity is immutable
                - rule: 'has(self.source) ? has(oldSelf.source) && self.source == oldSelf.source : !has(oldSelf.source)'
                  message: source is immutable
                - rule: 'has(self.env) ? has(oldSelf.env) && self.env == oldSelf.env : !has(oldSelf.env)'
                  message: env is immutable
                - rule: self.?source.inlinePath.hasValue() == (has(self.mode.function) && self.?source.inline.hasValue())
                  message: the inline source of a function needs an inlinePath, and nothing else has one
                - rule: '!(has(self.mode.session) && has(self.workspace))'
                  message: a session has no workspace
                - rule: has(self.mode.session) || self.?termination.mode.orValue('') != 'Drain'
                  message: only a session can drain
                - rule: >-
                    !has(oldSelf.termination) || self.?termination.mode.orValue('') in ['Immediate', oldSelf.termination.mode]
                  message: a termination is final
              properties:
                runtime: {type: string, minLength: 1, maxLength: 63, pattern: '^[[:alnum:]]([-.\w]*[[:alnum:]])?$'}
                mode:
                  type: object
                  minProperties: 1
                  maxProperties: 1
                  properties:
                    task:
                      type: object
                      properties:
                        entrypoint: {type: string}
                        args: {type: array, items: {type: string}}
                    function:
                      type: object
                      properties:
                        handler: {type: string}
                        idleTimeoutSeconds: {type: integer, minimum: 1}
                    session:
                      type: object
                      properties:
                        leaseTimeoutSeconds: {type: integer, minimum: 1}
                        operationTimeout: {type: string}
                        queueSize: {type: integer, minimum: 1, maximum: 32}
                source:
                  type: object
                  properties:
                    inline: {type: string}
                    inlinePath: {type: string}
                    repoURL: {type: string}
                    commitSHA: {type: string}
                env:
                  type: array
                  maxItems: 256
                  items:
                    type: object
                    required: [name]
                    properties:
                      name: {type: string}
                      value: {type: string}
                      valueFrom: {type: object, x-kubernetes-preserve-unknown-fields: true}
                ttlSecondsAfterFinished: {type: integer, minimum: 0}
                termination:
                  type: object
                  required: [mode]
                  properties:
                    mode: {type: string, enum: [Immediate, Drain]}
                timeout: {type: string}
                resources:
                  type: object
                  properties:
                    requests:
                      type: object
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                        pattern: '^[-+]?(\d+\.?\d*|\.\d+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[.\d]+)?$'
                workspace:
                  type: object
                  required: [name]
                  properties:
                    name: {type: string, maxLength: 253, pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'}
                    kind: {type: string, enum: [PersistentWorkspace], default: PersistentWorkspace}
                    apiGroup: {type: string, enum: [kruntimes.io/v1alpha1], default: kruntimes.io/v1alpha1}
                retryPolicy:
                  type: object
                  properties:
                    maxAttempts: {type: integer, minimum: 1, maximum: 100}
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
                            required: [topologyKey, labelSelector]
                            properties:
                              topologyKey: {type: string, enum: [kruntimes.io/runtime-pod]}
                              labelSelector:
                                type: object
                                anyOf:  # it may not be empty
                                  - {required: [matchLabels], properties: {matchLabels: {minProperties: 1}}}
                                  - {required: [matchExpressions], properties: {matchExpressions: {minItems: 1}}}
                                properties:
                                  matchLabels: {type: object, additionalProperties: {type: string}}
                                  matchExpressions:
                                    type: array
                                    items:
                                      type: object
                                      required: [key, operator]
                                      properties:
                                        key: {type: string}
                                        operator: {type: string}
                                        values: {type: array, items: {type: string}}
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
                  default: Pending
                  enum: [Pending, Scheduled, Running, Ready, Finalizing, Succeeded, Failed, Timeout, Cancelled]
                mode: {type: string, enum: [task, session, function]}
                assignedPod: {type: string}
                assignedPodUID: {type: string}
                attempt: {type: integer}
                message: {type: string, maxLength: 4096}
                startTime: {type: string, format: date-time}
                completionTime: {type: string, format: date-time}
                conditions:
                  type: array
                  maxItems: 16
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    # Another component's newer field must survive our writes, so it must be storable.
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      type: {type: string, maxLength: 316}
                      status: {type: string, enum: ["True", "False", Unknown]}
                      reason: {type: string, maxLength: 1024, pattern: '^[[:alpha:]]([\w,:]*\w)?$'}
                      message: {type: string, maxLength: 32768}
                      lastTransitionTime: {type: string, format: date-time}
