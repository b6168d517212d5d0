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
                port: {type: integer, minimum: 1, default: 9091}
                template:
                  type: object
                  required: [spec]
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    spec:
                      type: object
                      required: [containers]
                      x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-validations:
                        - rule: self.containers[0].name == 'runtime' && has(self.containers[0].image)
                          message: the first container is named runtime, and has an image
                      properties:
                        containers:
                          type: array
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              name: {type: string}
                              image: {type: string}
                capacity:
                  type: object
                  properties:
                    resources: {type: object, additionalProperties: {x-kubernetes-int-or-string: true}}
            status:
              type: object
              properties:
                readyReplicas: {type: integer}
