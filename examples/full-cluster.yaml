# Three full Nodes with 4 GPUs each, and two Pending workloads of higher priority.
#
#   gpu-1: two notebooks (priority 0)
#   gpu-2: one half of the gang `sweep` (priority 0, evicted only as a whole), and one inference Pod
#   gpu-3: the other half of the gang, and one inference Pod (priority 100, with a budget of one eviction)
apiVersion: v1
kind: List
items:
  - {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: urgent}, value: 1000}
  - apiVersion: v1
    kind: Node
    metadata: {name: gpu-1}
    status: {allocatable: {cpu: "32", memory: 128Gi, pods: "110", nvidia.com/gpu: "4"}}
  - apiVersion: v1
    kind: Node
    metadata: {name: gpu-2}
    status: {allocatable: {cpu: "32", memory: 128Gi, pods: "110", nvidia.com/gpu: "4"}}
  - apiVersion: v1
    kind: Node
    metadata: {name: gpu-3}
    status: {allocatable: {cpu: "32", memory: 128Gi, pods: "110", nvidia.com/gpu: "4"}}
  - apiVersion: policy/v1
    kind: PodDisruptionBudget
    metadata: {name: inference, namespace: serving}
    spec: {maxUnavailable: 1, selector: {matchLabels: {app: inference}}}
    status: {disruptionsAllowed: 1}
  - apiVersion: scheduling.k8s.io/v1beta1
    kind: PodGroup
    metadata: {name: sweep, namespace: research}
    spec: {schedulingPolicy: {gang: {minCount: 2}}, disruptionMode: {all: {}}, priority: 0}
  - apiVersion: scheduling.k8s.io/v1beta1
    kind: PodGroup
    metadata: {name: train, namespace: ml}
    spec: {schedulingPolicy: {gang: {minCount: 3}}, priority: 1000}
  - apiVersion: v1
    kind: Pod
    metadata: {name: notebook-0, namespace: research}
    spec:
      schedulerName: berth
      priority: 0
      nodeName: gpu-1
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "3"}}}]
    status: {phase: Running}
  - apiVersion: v1
    kind: Pod
    metadata: {name: notebook-1, namespace: research}
    spec:
      schedulerName: berth
      priority: 0
      nodeName: gpu-1
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "1"}}}]
    status: {phase: Running}
  - apiVersion: v1
    kind: Pod
    metadata: {name: sweep-0, namespace: research}
    spec:
      schedulerName: berth
      priority: 0
      nodeName: gpu-2
      schedulingGroup: {podGroupName: sweep}
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "2"}}}]
    status: {phase: Running}
  - apiVersion: v1
    kind: Pod
    metadata: {name: sweep-1, namespace: research}
    spec:
      schedulerName: berth
      priority: 0
      nodeName: gpu-3
      schedulingGroup: {podGroupName: sweep}
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "2"}}}]
    status: {phase: Running}
  - apiVersion: v1
    kind: Pod
    metadata: {name: inference-0, namespace: serving, labels: {app: inference}}
    spec:
      schedulerName: berth
      priority: 100
      nodeName: gpu-2
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "2"}}}]
    status: {phase: Running}
  - apiVersion: v1
    kind: Pod
    metadata: {name: inference-1, namespace: serving, labels: {app: inference}}
    spec:
      schedulerName: berth
      priority: 100
      nodeName: gpu-3
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "2"}}}]
    status: {phase: Running}
  - apiVersion: v1
    kind: Pod
    metadata: {name: eval, namespace: ml}
    spec:
      schedulerName: berth
      priority: 1000
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "2"}}}]
    status: {phase: Pending}
  - apiVersion: v1
    kind: Pod
    metadata: {name: train-0, namespace: ml}
    spec:
      schedulerName: berth
      priority: 1000
      schedulingGroup: {podGroupName: train}
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "3"}}}]
    status: {phase: Pending}
  - apiVersion: v1
    kind: Pod
    metadata: {name: train-1, namespace: ml}
    spec:
      schedulerName: berth
      priority: 1000
      schedulingGroup: {podGroupName: train}
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "3"}}}]
    status: {phase: Pending}
  - apiVersion: v1
    kind: Pod
    metadata: {name: train-2, namespace: ml}
    spec:
      schedulerName: berth
      priority: 1000
      schedulingGroup: {podGroupName: train}
      containers: [{name: main, image: main, resources: {limits: {nvidia.com/gpu: "3"}}}]
    status: {phase: Pending}
