# A Runtime only for sessions, and a priority for the sandboxes of people who wait. See docs/tasks/sandboxes.md.
apiVersion: kruntimes.io/v1alpha1
kind: Runtime
metadata: {name: sandbox, namespace: data}
spec:
  capacity:
    resources: {runs: 1}
  template:
    spec:
      containers:
        - {name: runtime, image: registry.example.com/python-runtime:2}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: interactive}
value: 100
