# A Node with three GPUs, and two Pods that each claim two GPUs; see docs/concepts/devices.md.
apiVersion: v1
kind: List
items:
  - apiVersion: v1
    kind: Node
    metadata: {name: node-1}
    status: {allocatable: {cpu: "32", memory: 128Gi, pods: "110"}}
  - apiVersion: resource.k8s.io/v1
    kind: DeviceClass
    metadata: {name: gpu}
  - apiVersion: resource.k8s.io/v1
    kind: ResourceSlice
    metadata: {name: node-1-gpus}
    spec:
      driver: gpu.example.com
      nodeName: node-1
      pool: {name: node-1, generation: 1, resourceSliceCount: 1}
      devices: [{name: gpu-0}, {name: gpu-1}, {name: gpu-2}]
  - apiVersion: resource.k8s.io/v1
    kind: ResourceClaim
    metadata: {name: train-gpus}
    spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu, allocationMode: ExactCount, count: 2}}]}}
  - apiVersion: resource.k8s.io/v1
    kind: ResourceClaim
    metadata: {name: tune-gpus}
    spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu, allocationMode: ExactCount, count: 2}}]}}
  - apiVersion: v1
    kind: Pod
    metadata: {name: train}
    spec:
      schedulerName: berth
      resourceClaims: [{name: gpus, resourceClaimName: train-gpus}]
      containers: [{name: main, image: main, resources: {claims: [{name: gpus}]}}]
  - apiVersion: v1
    kind: Pod
    metadata: {name: tune}
    spec:
      schedulerName: berth
      resourceClaims: [{name: gpus, resourceClaimName: tune-gpus}]
      containers: [{name: main, image: main, resources: {claims: [{name: gpus}]}}]
