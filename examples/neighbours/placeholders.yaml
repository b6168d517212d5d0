# Two spare Nodes. Any other Pod evicts these, and the autoscaler then adds Nodes for their replacements.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: placeholder}
value: -1
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: spare, namespace: default}
spec:
  replicas: 2
  selector: {matchLabels: {app: spare}}
  template:
    metadata:
      labels: {app: spare}
    spec:
      priorityClassName: placeholder
      terminationGracePeriodSeconds: 0
      containers:
        - {name: pause, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "3"}}}
