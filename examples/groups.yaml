# A driver and its workers that belong in one zone, each of the two groups in one rack.
#
#   zone a: rack a1 (5 cpu), rack a2 (4 cpu)       the workers fit in no rack of it
#   zone b: rack b1 (4 + 4 cpu), rack b2 (2 cpu)   the workers fit in b1, the driver beside them
apiVersion: scheduling.k8s.io/v1beta1
kind: CompositePodGroup
metadata: {name: training, uid: training-1}
spec:
  workloadRef: {workloadName: training, templateName: root}
  schedulingPolicy: {gang: {minGroupCount: 2}}
  schedulingConstraints: {topology: [{key: topology.kubernetes.io/zone}]}
---
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata: {name: training-driver}
spec:
  parentCompositePodGroupName: training
  workloadRef: {workloadName: training, templateName: driver}
  schedulingPolicy: {gang: {minCount: 1}}
  schedulingConstraints: {topology: [{key: example.com/rack}]}
---
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata: {name: training-workers}
spec:
  parentCompositePodGroupName: training
  workloadRef: {workloadName: training, templateName: workers}
  schedulingPolicy: {gang: {minCount: 8}}
  schedulingConstraints: {topology: [{key: example.com/rack}]}
---
apiVersion: v1
kind: Node
metadata: {name: node-1, labels: {topology.kubernetes.io/zone: a, example.com/rack: a1}}
status: {allocatable: {cpu: "5", memory: 64Gi, pods: "110"}}
---
apiVersion: v1
kind: Node
metadata: {name: node-2, labels: {topology.kubernetes.io/zone: a, example.com/rack: a2}}
status: {allocatable: {cpu: "4", memory: 64Gi, pods: "110"}}
---
apiVersion: v1
kind: Node
metadata: {name: node-3, labels: {topology.kubernetes.io/zone: b, example.com/rack: b1}}
status: {allocatable: {cpu: "4", memory: 64Gi, pods: "110"}}
---
apiVersion: v1
kind: Node
metadata: {name: node-4, labels: {topology.kubernetes.io/zone: b, example.com/rack: b1}}
status: {allocatable: {cpu: "4", memory: 64Gi, pods: "110"}}
---
apiVersion: v1
kind: Node
metadata: {name: node-5, labels: {topology.kubernetes.io/zone: b, example.com/rack: b2}}
status: {allocatable: {cpu: "2", memory: 64Gi, pods: "110"}}
---
apiVersion: v1
kind: Pod
metadata: {name: driver}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-driver}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
---
apiVersion: v1
kind: Pod
metadata: {name: worker-0}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-workers}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
---
apiVersion: v1
kind: Pod
metadata: {name: worker-1}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-workers}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
---
apiVersion: v1
kind: Pod
metadata: {name: worker-2}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-workers}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
---
apiVersion: v1
kind: Pod
metadata: {name: worker-3}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-workers}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
---
apiVersion: v1
kind: Pod
metadata: {name: worker-4}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-workers}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
---
apiVersion: v1
kind: Pod
metadata: {name: worker-5}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-workers}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
---
apiVersion: v1
kind: Pod
metadata: {name: worker-6}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-workers}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
---
apiVersion: v1
kind: Pod
metadata: {name: worker-7}
spec:
  schedulerName: berth
  schedulingGroup: {podGroupName: training-workers}
  containers: [{name: main, image: "registry.k8s.io/pause:3.10", resources: {requests: {cpu: "1"}}}]
status: {phase: Pending}
