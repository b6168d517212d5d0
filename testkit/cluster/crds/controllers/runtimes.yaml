# Runtimes of kruntimes, as far as the played controller reads them.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: runtimes.kruntimes.io
spec:
  group: kruntimes.io
  scope: Namespaced
  names: {kind: Runtime, listKind: RuntimeList, plural: runtimes, singular: runtime}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: {status: {}}  # there is no `scale`
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              required: [template]
              properties:
                replicas: {type: integer, minimum: 1, default: 1}
                daemonImage: {type: string}
                template: {type: object, x-kubernetes-preserve-unknown-fields: true}
                capacity:
                  type: object
                  properties:
                    resources: {type: object, additionalProperties: {x-kubernetes-int-or-string: true}}
            status:
              type: object
              properties:
                readyReplicas: {type: integer}
