# One GPU, and two Pods that need a GPU; see docs/concepts/reservations.md. The label leaves `model` to a controller.
apiVersion: v1
kind: Node
metadata: {name: gpu-1}
status: {allocatable: {cpu: "8", memory: 32Gi, pods: "110", nvidia.com/gpu: "1"}}
---
apiVersion: v1
kind: Pod
metadata:
  name: model
  labels: {berth.dev/placed-by: model-loader}
spec:
  schedulerName: berth
  containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "1"}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: batch}
spec:
  schedulerName: berth
  containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "1"}}}]
