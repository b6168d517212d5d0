# Two Runs that must start together. Ask a server that has `groups.podGroup` set where they would go:
#
#   berth simulate -f examples/gang.yaml
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata: {name: pair}
spec:
  schedulingPolicy: {gang: {minCount: 2}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: producer, annotations: {berth.dev/pod-group-name: pair}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: consumer, annotations: {berth.dev/pod-group-name: pair}}
spec: {runtime: python, mode: {task: {}}}
