# Actions of kruntimes, as far as the played controller reads them.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: actions.kruntimes.io
spec:
  group: kruntimes.io
  scope: Namespaced
  names: {kind: Action, listKind: ActionList, plural: actions, singular: action}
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
              required: [steps]
              properties:
                steps: {type: array, items: {type: object, x-kubernetes-preserve-unknown-fields: true}}
