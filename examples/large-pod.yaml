# A large Pod that small Pods would overtake for ever; see docs/concepts/queue.md.
#
# gpu-1 has 4 GPUs, and the Pod `notebook` uses 2 of them. `train` needs all 4, and has waited for ten minutes. `small`
# needs 1, and has just arrived.
apiVersion: v1
kind: Node
metadata: {name: gpu-1}
status: {allocatable: {cpu: "32", memory: 128Gi, pods: "110", nvidia.com/gpu: "4"}}
---
apiVersion: v1
kind: Pod
metadata: {name: notebook, creationTimestamp: "2026-01-01T09:00:00Z"}
spec:
  schedulerName: berth
  nodeName: gpu-1
  containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "2"}}}]
status: {phase: Running, startTime: "2026-01-01T09:00:00Z"}
---
apiVersion: v1
kind: Pod
metadata: {name: train, creationTimestamp: "2026-01-01T09:50:00Z"}
spec:
  schedulerName: berth
  containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "4"}}}]
status:
  conditions:
    - type: PodScheduled
      status: "False"
      reason: Unschedulable
      message: "0/1 nodes: 1 Insufficient extended resources"
---
apiVersion: v1
kind: Pod
metadata: {name: small, creationTimestamp: "2026-01-01T10:00:00Z"}
spec:
  schedulerName: berth
  containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "1"}}}]
