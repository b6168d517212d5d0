# A small cluster to try Berth on. Nothing of it is real; `make run` serves it.
#
#   namespace  runtime  Runtime Pods            work
#   data       gpu      gpu-1 ... gpu-4         training, inference
#   data       python   python-1 ... python-8   reports, ETL, notebooks, a CI Workflow
#   data       runner   runner-1                two more jobs of that Workflow
#   data       shell    shell-1, shell-2        yours, in the README and the first tutorial
#   web        nodejs   nodejs-1 ... nodejs-6   rendering
#   web        python   python-1, python-2      mail
#   lab        mpi      mpi-1 ... mpi-3         a gang of four Runs
#
# Namespaces shop and studio have Pods, which are placed on the Nodes. (The Runtime Pods take no room there.)
#
# A pool is a namespace and a runtime, so the two `python` pools have nothing to do with each other.
#
# Most of the Runs that wait can be placed. Those that can't are here on purpose, each for another reason, and a comment
# tells which. They come in the order in which they were created, and so in the order in which they are placed.
#
# The clock stands still at the newest heartbeat below, 2026-01-01T00:00:00Z. With `--play` time goes on from there:
# Pods give heartbeats, Runs start and end, and what waited for room gets it.
#
# What Berth can fill in is left out, such as most uids. Where an object is named by its uid it has one that people can
# read; in Kubernetes it would be a UUID.

# --- Nodes: their labels are the topology of the Pods on them, and Pods of schedulerName berth are placed on them ------

apiVersion: v1
kind: Node
metadata: {name: worker-1, labels: {topology.kubernetes.io/zone: zone-a, topology.example.com/rack: rack-a1}}
status: {allocatable: {cpu: "4", memory: 16Gi, pods: "20"}}
---
apiVersion: v1
kind: Node
metadata: {name: worker-2, labels: {topology.kubernetes.io/zone: zone-a, topology.example.com/rack: rack-a1}}
status: {allocatable: {cpu: "4", memory: 16Gi, pods: "20"}}
---
apiVersion: v1
kind: Node
metadata: {name: worker-3, labels: {topology.kubernetes.io/zone: zone-a, topology.example.com/rack: rack-a2}}
status: {allocatable: {cpu: "4", memory: 16Gi, pods: "20"}}
---
apiVersion: v1
kind: Node
metadata: {name: worker-4, labels: {topology.kubernetes.io/zone: zone-b, topology.example.com/rack: rack-b1}}
status: {allocatable: {cpu: "4", memory: 16Gi, pods: "20"}}
---
apiVersion: v1
kind: Node
metadata: {name: worker-5, labels: {topology.kubernetes.io/zone: zone-b, topology.example.com/rack: rack-b1}}
spec: {taints: [{key: dedicated, value: batch, effect: NoSchedule}]}
status: {allocatable: {cpu: "4", memory: 16Gi, pods: "20"}}
---
apiVersion: v1
kind: Node
metadata: {name: worker-6, labels: {topology.kubernetes.io/zone: zone-b, topology.example.com/rack: rack-b2, disk: ssd}}
status: {allocatable: {cpu: "4", memory: 16Gi, pods: "20"}}
---

# --- Runtimes: each owns a pool of warm Pods. Berth does not read them; it reads their Pods ---------------------------

apiVersion: kruntimes.io/v1alpha1
kind: Runtime
metadata: {name: python, namespace: data}
spec: {replicas: 8, template: {spec: {containers: [{name: runtime, image: "python-runtime:1"}]}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Runtime
metadata: {name: gpu, namespace: data}
spec: {replicas: 4, template: {spec: {containers: [{name: runtime, image: "gpu-runtime:1"}]}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Runtime
metadata: {name: nodejs, namespace: web}
spec: {replicas: 6, template: {spec: {containers: [{name: runtime, image: "nodejs-runtime:1"}]}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Runtime
metadata: {name: python, namespace: web}
spec: {replicas: 2, template: {spec: {containers: [{name: runtime, image: "python-runtime:1"}]}}}
---

# --- Runtime Pods of data/python: 8 Runs and 16Gi each, if not said otherwise -----------------------------------------

apiVersion: v1
kind: Pod
metadata:
  name: python-1
  namespace: data
  uid: data-python-1
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "8", kruntimes.io/capacity.memory: 16Gi}
spec: {nodeName: worker-1}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:58Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: python-2
  namespace: data
  uid: data-python-2
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "8", kruntimes.io/capacity.memory: 16Gi}
spec: {nodeName: worker-2}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:55Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: python-3
  namespace: data
  uid: data-python-3
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "8", kruntimes.io/capacity.memory: 16Gi}
spec: {nodeName: worker-3}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2026-01-01T00:00:00Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: python-4
  namespace: data
  uid: data-python-4
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "8", kruntimes.io/capacity.memory: 16Gi}
spec: {nodeName: worker-4}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:57Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: python-5
  namespace: data
  uid: data-python-5
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "8", kruntimes.io/capacity.memory: 16Gi}
spec: {nodeName: worker-5}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:59Z"}
---
# Advertises nothing: then it takes 2 Runs, and none that asks for another resource.
apiVersion: v1
kind: Pod
metadata:
  name: python-6
  namespace: data
  uid: data-python-6
  labels: {runtime: python}
spec: {nodeName: worker-6}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:56Z"}
---
# Drained: alive, but takes no more Runs (InsufficientCapacity).
apiVersion: v1
kind: Pod
metadata:
  name: python-7
  namespace: data
  uid: data-python-7
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "0", kruntimes.io/capacity.memory: 16Gi}
spec: {nodeName: worker-6}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:58Z"}
---
# Its last heartbeat is 80 s old, so it may be gone (StaleHeartbeat). Ready says nothing about that.
apiVersion: v1
kind: Pod
metadata:
  name: python-8
  namespace: data
  uid: data-python-8
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "8", kruntimes.io/capacity.memory: 16Gi}
spec: {nodeName: worker-6}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:58:40Z"}
---

# --- Runtime Pods of data/gpu: logical resources, whatever their names; a Run gets all that it asks for on one Pod ----

apiVersion: v1
kind: Pod
metadata:
  name: gpu-1
  namespace: data
  uid: data-gpu-1
  labels: {runtime: gpu}
  annotations: {kruntimes.io/capacity.runs: "4", kruntimes.io/capacity.gpu: "4", kruntimes.io/capacity.memory: 64Gi}
spec: {nodeName: worker-2}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:59Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: gpu-2
  namespace: data
  uid: data-gpu-2
  labels: {runtime: gpu}
  annotations: {kruntimes.io/capacity.runs: "4", kruntimes.io/capacity.gpu: "4", kruntimes.io/capacity.memory: 64Gi}
spec: {nodeName: worker-4}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2026-01-01T00:00:00Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: gpu-3
  namespace: data
  uid: data-gpu-3
  labels: {runtime: gpu}
  annotations: {kruntimes.io/capacity.runs: "4", kruntimes.io/capacity.gpu: "4", kruntimes.io/capacity.memory: 64Gi}
spec: {nodeName: worker-5}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:58Z"}
---
# The big one, whose driver fails: the heartbeat is fresh and says not ready (RuntimePodNotReady).
apiVersion: v1
kind: Pod
metadata:
  name: gpu-4
  namespace: data
  uid: data-gpu-4
  labels: {runtime: gpu}
  annotations: {kruntimes.io/capacity.runs: "8", kruntimes.io/capacity.gpu: "8", kruntimes.io/capacity.memory: 128Gi}
spec: {nodeName: worker-6}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "False", lastProbeTime: "2025-12-31T23:59:57Z"}
---

# --- Runtime Pods of web/nodejs ---------------------------------------------------------------------------------------

apiVersion: v1
kind: Pod
metadata:
  name: nodejs-1
  namespace: web
  uid: web-nodejs-1
  labels: {runtime: nodejs}
  annotations: {kruntimes.io/capacity.runs: "3"}
spec: {nodeName: worker-1}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2026-01-01T00:00:00Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: nodejs-2
  namespace: web
  uid: web-nodejs-2
  labels: {runtime: nodejs}
  annotations: {kruntimes.io/capacity.runs: "3"}
spec: {nodeName: worker-2}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:58Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: nodejs-3
  namespace: web
  uid: web-nodejs-3
  labels: {runtime: nodejs}
  annotations: {kruntimes.io/capacity.runs: "3"}
spec: {nodeName: worker-3}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:59Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: nodejs-4
  namespace: web
  uid: web-nodejs-4
  labels: {runtime: nodejs}
  annotations: {kruntimes.io/capacity.runs: "3"}
spec: {nodeName: worker-4}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:55Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: nodejs-5
  namespace: web
  uid: web-nodejs-5
  labels: {runtime: nodejs}
  annotations: {kruntimes.io/capacity.runs: "3"}
spec: {nodeName: worker-5}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:57Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: nodejs-6
  namespace: web
  uid: web-nodejs-6
  labels: {runtime: nodejs}
  annotations: {kruntimes.io/capacity.runs: "3"}
spec: {nodeName: worker-6}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:56Z"}
---

# --- Runtime Pods of web/python ---------------------------------------------------------------------------------------

apiVersion: v1
kind: Pod
metadata:
  name: python-1
  namespace: web
  uid: web-python-1
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "2"}
spec: {nodeName: worker-3}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:59Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: python-2
  namespace: web
  uid: web-python-2
  labels: {runtime: python}
  annotations: {kruntimes.io/capacity.runs: "2"}
spec: {nodeName: worker-6}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:58Z"}
---

# --- Workspaces: storage that ties its Runs to one Pod while it is bound ----------------------------------------------

apiVersion: kruntimes.io/v1alpha1
kind: PersistentWorkspace
metadata: {name: alice, namespace: data}
spec: {runtime: python}
status: {phase: Bound, boundPod: python-2, boundPodUID: data-python-2}
---
# Bound to a Pod that is gone: the workspace is lost, whatever its phase says.
apiVersion: kruntimes.io/v1alpha1
kind: PersistentWorkspace
metadata: {name: bob, namespace: data}
spec: {runtime: python}
status: {phase: Bound, boundPod: python-9, boundPodUID: data-python-9}
---
# A CI Workflow. Its job lint waits for a slot, and test for build. Its steps take a day, as --play creates no Runs.
apiVersion: kruntimes.io/v1alpha1
kind: WorkflowRun
metadata: {name: ci, namespace: data, uid: data-ci, creationTimestamp: "2025-12-31T23:53:10Z"}
spec:
  jobs:
    build: {runs-on: python, steps: [{name: compile, run: make}]}
    test: {runs-on: python, needs: [build], steps: [{name: unit, run: make test}]}
    soak: {runs-on: runner, steps: [{name: load, run: make soak}]}
    lint: {runs-on: runner, steps: [{name: style, run: make lint}]}
status:
  phase: Running
  jobs:
    build: {phase: Running, steps: [{name: compile, phase: Running, runName: ci-build-compile}]}
    test: {phase: Waiting, pre: [build], steps: [{name: unit, phase: Pending}]}
    soak: {phase: Running, steps: [{name: load, phase: Running, runName: ci-soak-load}]}
    lint: {phase: Running, steps: [{name: style, phase: Running, runName: ci-lint-style}]}
---
# The jobs soak and lint have only this Pod, with one slot.
apiVersion: v1
kind: Pod
metadata:
  name: runner-1
  namespace: data
  uid: data-runner-1
  labels: {runtime: runner}
  annotations: {kruntimes.io/capacity.runs: "1"}
spec: {nodeName: worker-3}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:59Z"}
---
apiVersion: kruntimes.io/v1alpha1
kind: PersistentWorkspace
metadata: {name: ci-soak, namespace: data,
  labels: {kruntimes.io/workflowrun-uid: data-ci, kruntimes.io/workflow-job: soak},
  ownerReferences: [{apiVersion: kruntimes.io/v1alpha1, kind: WorkflowRun, name: ci, uid: data-ci, controller: true}]}
spec: {runtime: runner}
status: {phase: Bound, boundPod: runner-1, boundPodUID: data-runner-1}
---
apiVersion: kruntimes.io/v1alpha1
kind: PersistentWorkspace
metadata: {name: ci-lint, namespace: data,
  labels: {kruntimes.io/workflowrun-uid: data-ci, kruntimes.io/workflow-job: lint},
  ownerReferences: [{apiVersion: kruntimes.io/v1alpha1, kind: WorkflowRun, name: ci, uid: data-ci, controller: true}]}
spec: {runtime: runner}
status: {phase: Bound, boundPod: runner-1, boundPodUID: data-runner-1}
---
# The workspace of the job build. kruntimes has bound it by a hash, to a Pod that has since died.
apiVersion: kruntimes.io/v1alpha1
kind: PersistentWorkspace
metadata: {name: ci-build, namespace: data,
  labels: {kruntimes.io/workflowrun-uid: data-ci, kruntimes.io/workflow-job: build},
  ownerReferences: [{apiVersion: kruntimes.io/v1alpha1, kind: WorkflowRun, name: ci, uid: data-ci, controller: true}]}
spec: {runtime: python}
status: {phase: Bound, boundPod: python-8, boundPodUID: data-python-8}
---
apiVersion: kruntimes.io/v1alpha1
kind: PersistentWorkspace
metadata: {name: dave, namespace: data}
spec: {runtime: gpu}
status: {phase: Bound, boundPod: gpu-1, boundPodUID: data-gpu-1}
---

# --- Runs of data that are under way: their Pods are partly used ------------------------------------------------------

apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: nightly-report-1, namespace: data, creationTimestamp: "2025-12-31T23:50:05Z",
  annotations: {berth.dev/play-duration: 45s}}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Running, attempt: 1, assignedPod: python-1, assignedPodUID: data-python-1}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: nightly-report-2, namespace: data, creationTimestamp: "2025-12-31T23:50:10Z",
  annotations: {berth.dev/play-duration: 30s}}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Running, attempt: 1, assignedPod: python-2, assignedPodUID: data-python-2}
---
# Asks for two of the 8 Runs, and for half of the memory.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: backfill-november, namespace: data, creationTimestamp: "2025-12-31T23:50:15Z",
  annotations: {berth.dev/play-duration: 5m}}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {runs: "2", memory: 8Gi}}}
status: {phase: Running, attempt: 1, assignedPod: python-3, assignedPodUID: data-python-3}
---
# Others ask to be where this one is; see feature-reader below.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: feature-cache, namespace: data, creationTimestamp: "2025-12-31T23:50:20Z",
  labels: {app: feature-cache}}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Ready, attempt: 1, assignedPod: python-4, assignedPodUID: data-python-4}
---
# Keeps every other Run with its label off its Pod, also those that do not ask for it.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: ingest-leader, namespace: data, creationTimestamp: "2025-12-31T23:50:25Z", labels: {app: ingest},
  annotations: {berth.dev/play-duration: 10m}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: ingest}}
          topologyKey: kruntimes.io/runtime-pod
status: {phase: Running, attempt: 1, assignedPod: python-5, assignedPodUID: data-python-5}
---
# Assigned, and not yet claimed by its Pod: it holds capacity already.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: export-eu, namespace: data, creationTimestamp: "2025-12-31T23:50:30Z"}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Scheduled, attempt: 1, assignedPod: python-1, assignedPodUID: data-python-1}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: train-llm, namespace: data, creationTimestamp: "2025-12-31T23:50:35Z",
  annotations: {berth.dev/play-duration: 10m}}
spec: {runtime: gpu, mode: {task: {}}, resources: {requests: {gpu: "4", memory: 48Gi}}}
status: {phase: Running, attempt: 1, assignedPod: gpu-1, assignedPodUID: data-gpu-1}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: train-ranker, namespace: data, creationTimestamp: "2025-12-31T23:50:40Z",
  annotations: {berth.dev/play-duration: 2m}}
spec: {runtime: gpu, mode: {task: {}}, resources: {requests: {gpu: "2", memory: 16Gi}}}
status: {phase: Running, attempt: 1, assignedPod: gpu-2, assignedPodUID: data-gpu-2}
---

# --- Runs of data that are over: they hold nothing, attract and repel nobody ------------------------------------------

apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: nightly-report-0, namespace: data, creationTimestamp: "2025-12-31T23:30:00Z"}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Succeeded, assignedPod: python-1, assignedPodUID: data-python-1, completionTime: "2025-12-31T23:45:00Z"}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: backfill-october, namespace: data, creationTimestamp: "2025-12-31T23:30:00Z"}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Failed, assignedPod: python-1, assignedPodUID: data-python-1, completionTime: "2025-12-31T23:45:00Z"}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: crawl-everything, namespace: data, creationTimestamp: "2025-12-31T23:30:00Z"}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Timeout, assignedPod: python-1, assignedPodUID: data-python-1, completionTime: "2025-12-31T23:45:00Z"}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: adhoc-query, namespace: data, creationTimestamp: "2025-12-31T23:30:00Z"}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Cancelled, completionTime: "2025-12-31T23:45:00Z"}
---

# --- Runs of data/python that wait ------------------------------------------------------------------------------------

# These ask for nothing, which means one of a Pod's `runs`. They spread: the least used Pod is taken first.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: etl-orders, namespace: data, creationTimestamp: "2025-12-31T23:50:45Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: etl-customers, namespace: data, creationTimestamp: "2025-12-31T23:50:50Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: etl-products, namespace: data, creationTimestamp: "2025-12-31T23:50:55Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: etl-refunds, namespace: data, creationTimestamp: "2025-12-31T23:51:00Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: etl-shipping, namespace: data, creationTimestamp: "2025-12-31T23:51:05Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: etl-clicks, namespace: data, creationTimestamp: "2025-12-31T23:51:10Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: etl-sessions, namespace: data, creationTimestamp: "2025-12-31T23:51:15Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: etl-archive, namespace: data, creationTimestamp: "2025-12-31T23:51:20Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: python, mode: {task: {}}}
---
# Several resources: what is not asked for still counts in how used a Pod is.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: aggregate-daily, namespace: data, creationTimestamp: "2025-12-31T23:51:25Z"}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {memory: 6Gi}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: aggregate-weekly, namespace: data, creationTimestamp: "2025-12-31T23:51:30Z"}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {memory: 6Gi}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: aggregate-monthly, namespace: data, creationTimestamp: "2025-12-31T23:51:35Z"}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {runs: "2", memory: 10Gi}}}
---
# Fits no Pod, full or empty: the largest has 16Gi (InsufficientCapacity).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: aggregate-decade, namespace: data, creationTimestamp: "2025-12-31T23:51:40Z"}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {memory: 64Gi}}}
---
# Asks for what no Pod of this runtime has (ResourceNotAdvertised).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: transcode-intro, namespace: data, creationTimestamp: "2025-12-31T23:51:45Z"}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {gpu: "1"}}}
---
# Required affinity: all three join feature-cache on python-4.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: feature-reader-1, namespace: data, creationTimestamp: "2025-12-31T23:51:50Z",
  labels: {app: feature-reader}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: feature-cache}}
          topologyKey: kruntimes.io/runtime-pod
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: feature-reader-2, namespace: data, creationTimestamp: "2025-12-31T23:51:55Z",
  labels: {app: feature-reader}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: feature-cache}}
          topologyKey: kruntimes.io/runtime-pod
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: feature-reader-3, namespace: data, creationTimestamp: "2025-12-31T23:52:00Z",
  labels: {app: feature-reader}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: feature-cache}}
          topologyKey: kruntimes.io/runtime-pod
---
# A cohort: each wants to be with the others. The first to be placed matches its own term, so it may go anywhere (it
# seeds), and the others follow it.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: sweep-1, namespace: data, creationTimestamp: "2025-12-31T23:52:05Z", labels: {cohort: sweep}}
spec:
  runtime: python
  mode: {task: {}}
  resources: {requests: {memory: 1Gi}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {cohort: sweep}}
          topologyKey: kruntimes.io/runtime-pod
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: sweep-2, namespace: data, creationTimestamp: "2025-12-31T23:52:10Z", labels: {cohort: sweep}}
spec:
  runtime: python
  mode: {task: {}}
  resources: {requests: {memory: 1Gi}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {cohort: sweep}}
          topologyKey: kruntimes.io/runtime-pod
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: sweep-3, namespace: data, creationTimestamp: "2025-12-31T23:52:15Z", labels: {cohort: sweep}}
spec:
  runtime: python
  mode: {task: {}}
  resources: {requests: {memory: 1Gi}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {cohort: sweep}}
          topologyKey: kruntimes.io/runtime-pod
---
# Wants to be with a Run that is not there, and is not one itself: it waits (UnsatisfiedRunAffinity).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: cache-warmer, namespace: data, creationTimestamp: "2025-12-31T23:52:20Z", labels: {app: cache-warmer}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchExpressions: [{key: app, operator: In, values: [edge-cache]}]}
          topologyKey: kruntimes.io/runtime-pod
---
# Anti-affinity: never two on one Pod.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: replica-1, namespace: data, creationTimestamp: "2025-12-31T23:52:25Z", labels: {app: replica}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: replica}}
          topologyKey: kruntimes.io/runtime-pod
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: replica-2, namespace: data, creationTimestamp: "2025-12-31T23:52:30Z", labels: {app: replica}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: replica}}
          topologyKey: kruntimes.io/runtime-pod
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: replica-3, namespace: data, creationTimestamp: "2025-12-31T23:52:35Z", labels: {app: replica}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: replica}}
          topologyKey: kruntimes.io/runtime-pod
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: replica-4, namespace: data, creationTimestamp: "2025-12-31T23:52:40Z", labels: {app: replica}}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: replica}}
          topologyKey: kruntimes.io/runtime-pod
---
# Asks for nothing, and still can't go to python-5, where ingest-leader is (ExistingRunAntiAffinity).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: ingest-follower, namespace: data, creationTimestamp: "2025-12-31T23:52:45Z", labels: {app: ingest}}
spec: {runtime: python, mode: {task: {}}}
---
# Preferred affinity: better with a replica than without, which counts beside the load of the Pods.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: scorer-near, namespace: data, creationTimestamp: "2025-12-31T23:52:50Z"}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          runAffinityTerm:
            labelSelector: {matchLabels: {app: replica}}
            topologyKey: kruntimes.io/runtime-pod
---
# Preferred anti-affinity: better without a replica than with one.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: scorer-alone, namespace: data, creationTimestamp: "2025-12-31T23:52:55Z"}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 50
          runAffinityTerm:
            labelSelector: {matchLabels: {app: replica}}
            topologyKey: kruntimes.io/runtime-pod
---
# Its workspace is on python-2, and so it goes there (elsewhere: WorkspacePinned).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: notebook-alice, namespace: data, creationTimestamp: "2025-12-31T23:53:00Z"}
spec: {runtime: python, mode: {task: {}}, workspace: {name: alice}}
---
# Its workspace was on a Pod that is gone (WorkspaceLost).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: notebook-bob, namespace: data, creationTimestamp: "2025-12-31T23:53:05Z"}
spec: {runtime: python, mode: {task: {}}, workspace: {name: bob}}
---
# The first step of a Workflow's job. Any Pod will do, and the job's empty workspace moves there.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: ci-build-compile, namespace: data, creationTimestamp: "2025-12-31T23:53:10Z",
  labels: {kruntimes.io/workflowrun-uid: data-ci, kruntimes.io/workflow-job: build, kruntimes.io/workflow-step: compile},
  annotations: {berth.dev/play-duration: 24h},
  ownerReferences: [{apiVersion: kruntimes.io/v1alpha1, kind: WorkflowRun, name: ci, uid: data-ci, controller: true}]}
spec: {runtime: python, mode: {task: {}}, workspace: {name: ci-build}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: ci-soak-load, namespace: data, creationTimestamp: "2025-12-31T23:53:11Z",
  labels: {kruntimes.io/workflowrun-uid: data-ci, kruntimes.io/workflow-job: soak, kruntimes.io/workflow-step: load},
  annotations: {berth.dev/play-duration: 24h},
  ownerReferences: [{apiVersion: kruntimes.io/v1alpha1, kind: WorkflowRun, name: ci, uid: data-ci, controller: true}]}
spec: {runtime: runner, mode: {task: {}}, workspace: {name: ci-soak}}
status: {phase: Running, attempt: 1, assignedPod: runner-1, assignedPodUID: data-runner-1}
---
# It waits for the slot that the job soak has.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: ci-lint-style, namespace: data, creationTimestamp: "2025-12-31T23:53:12Z",
  labels: {kruntimes.io/workflowrun-uid: data-ci, kruntimes.io/workflow-job: lint, kruntimes.io/workflow-step: style},
  ownerReferences: [{apiVersion: kruntimes.io/v1alpha1, kind: WorkflowRun, name: ci, uid: data-ci, controller: true}]}
spec: {runtime: runner, mode: {task: {}}, workspace: {name: ci-lint}}
---
# Its workspace belongs to the runtime gpu (WorkspaceMismatch).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: notebook-dave, namespace: data, creationTimestamp: "2025-12-31T23:53:15Z"}
spec: {runtime: python, mode: {task: {}}, workspace: {name: dave}}
---
# Its first attempt failed 5 s ago. It is tried again after its backoff of 30 s, not before.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: import-flaky, namespace: data, creationTimestamp: "2025-12-31T23:53:20Z"}
spec: {runtime: python, mode: {task: {}}, retryPolicy: {maxAttempts: 5, backoff: 30s}}
status:
  phase: Pending
  attempt: 2
  conditions:
    - {type: Running, status: "False", reason: Failed, message: exit 1, lastTransitionTime: "2025-12-31T23:59:55Z"}
---
# Cancelled before it was placed: Berth ends it.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: changed-my-mind, namespace: data, creationTimestamp: "2025-12-31T23:53:25Z"}
spec: {runtime: python, mode: {task: {}}, termination: {mode: Immediate}}
---
# Wrong by every rule, so it fails at once with a message that says what to mend: a fraction ...
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: half-a-run, namespace: data, creationTimestamp: "2025-12-31T23:53:30Z"}
spec: {runtime: python, mode: {task: {}}, resources: {requests: {runs: "1.5"}}}
---
# ... and an operator without values.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: in-nothing, namespace: data, creationTimestamp: "2025-12-31T23:53:35Z"}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchExpressions: [{key: app, operator: In, values: []}]}
          topologyKey: kruntimes.io/runtime-pod
---
# This version does not know the operator, so the Run waits for a newer Berth (UnsupportedField).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: new-operator, namespace: data, creationTimestamp: "2025-12-31T23:53:45Z"}
spec:
  runtime: python
  mode: {task: {}}
  affinity:
    runAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchExpressions: [{key: shard, operator: Gt, values: ["3"]}]}
          topologyKey: kruntimes.io/runtime-pod
---

# --- data/shell: nothing starts here by itself, so the answers are the same at any time -------------------------------

apiVersion: v1
kind: Pod
metadata:
  name: shell-1
  namespace: data
  uid: data-shell-1
  labels: {runtime: shell}
  annotations: {kruntimes.io/capacity.runs: "8", kruntimes.io/capacity.memory: 16Gi}
spec: {nodeName: worker-1}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:59Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: shell-2
  namespace: data
  uid: data-shell-2
  labels: {runtime: shell}
  annotations: {kruntimes.io/capacity.runs: "2", kruntimes.io/capacity.memory: 4Gi}
spec: {nodeName: worker-3}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:59Z"}
---
# The label leaves these two to your own program.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: my-task, namespace: data, creationTimestamp: "2025-12-31T23:53:40Z",
  labels: {berth.dev/placed-by: your-program}}
spec: {runtime: shell, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: my-script, namespace: data, creationTimestamp: "2025-12-31T23:53:41Z",
  labels: {berth.dev/placed-by: your-program}}
spec: {runtime: shell, mode: {task: {}}}
---
# Too large for both Pods (InsufficientCapacity).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: big-task, namespace: data, creationTimestamp: "2025-12-31T23:53:42Z"}
spec: {runtime: shell, mode: {task: {}}, resources: {requests: {memory: 64Gi}}}
---

# --- Runs of data/gpu that wait ---------------------------------------------------------------------------------------

# One gpu each, next to whatever else is on the Pod.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: train-vision-1, namespace: data, creationTimestamp: "2025-12-31T23:53:50Z"}
spec: {runtime: gpu, mode: {task: {}}, resources: {requests: {gpu: "1", memory: 8Gi}}, timeout: 30m}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: train-vision-2, namespace: data, creationTimestamp: "2025-12-31T23:53:55Z"}
spec: {runtime: gpu, mode: {task: {}}, resources: {requests: {gpu: "1", memory: 8Gi}}, timeout: 30m}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: train-vision-3, namespace: data, creationTimestamp: "2025-12-31T23:54:00Z"}
spec: {runtime: gpu, mode: {task: {}}, resources: {requests: {gpu: "1", memory: 8Gi}}, timeout: 30m}
---
# Little gpu and much memory: only gpu-3 has that much left.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: infer-batch, namespace: data, creationTimestamp: "2025-12-31T23:54:03Z"}
spec: {runtime: gpu, mode: {task: {}}, resources: {requests: {gpu: "1", memory: 44Gi}}}
---
# All four of one Pod: waits until a Pod is empty (InsufficientCapacity).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: finetune-large, namespace: data, creationTimestamp: "2025-12-31T23:54:05Z"}
spec: {runtime: gpu, mode: {task: {}}, resources: {requests: {gpu: "4", memory: 32Gi}}}
---
# Would fit gpu-4 alone, if that were ready.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: pretrain-giant, namespace: data, creationTimestamp: "2025-12-31T23:54:10Z"}
spec: {runtime: gpu, mode: {task: {}}, resources: {requests: {gpu: "8", memory: 96Gi}}}
---

# --- Runs of web that are under way -----------------------------------------------------------------------------------

apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: ssr-home, namespace: web, creationTimestamp: "2025-12-31T23:54:20Z",
  annotations: {berth.dev/play-duration: 2m}}
spec: {runtime: nodejs, mode: {task: {}}}
status: {phase: Running, attempt: 1, assignedPod: nodejs-1, assignedPodUID: web-nodejs-1}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: ssr-shop, namespace: web, creationTimestamp: "2025-12-31T23:54:25Z",
  annotations: {berth.dev/play-duration: 2m}}
spec: {runtime: nodejs, mode: {task: {}}}
status: {phase: Running, attempt: 1, assignedPod: nodejs-2, assignedPodUID: web-nodejs-2}
---
# Serves until it is stopped: Ready holds capacity as Running does.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: preview-server, namespace: web, creationTimestamp: "2025-12-31T23:54:30Z"}
spec: {runtime: nodejs, mode: {task: {}}}
status: {phase: Ready, attempt: 1, assignedPod: nodejs-3, assignedPodUID: web-nodejs-3}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: mailer-bulk, namespace: web, creationTimestamp: "2025-12-31T23:54:35Z", labels: {app: mailer},
  annotations: {berth.dev/play-duration: 1m}}
spec: {runtime: python, mode: {task: {}}}
status: {phase: Running, attempt: 1, assignedPod: python-1, assignedPodUID: web-python-1}
---

# --- Runs of web that wait --------------------------------------------------------------------------------------------

# Plain work, more of it than one Pod takes.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: render-news, namespace: web, creationTimestamp: "2025-12-31T23:54:40Z",
  annotations: {berth.dev/play-duration: 15s}}
spec: {runtime: nodejs, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: render-sport, namespace: web, creationTimestamp: "2025-12-31T23:54:45Z",
  annotations: {berth.dev/play-duration: 15s}}
spec: {runtime: nodejs, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: render-weather, namespace: web, creationTimestamp: "2025-12-31T23:54:50Z",
  annotations: {berth.dev/play-duration: 15s}}
spec: {runtime: nodejs, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: render-market, namespace: web, creationTimestamp: "2025-12-31T23:54:55Z",
  annotations: {berth.dev/play-duration: 15s}}
spec: {runtime: nodejs, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: render-opinion, namespace: web, creationTimestamp: "2025-12-31T23:55:00Z",
  annotations: {berth.dev/play-duration: 15s}}
spec: {runtime: nodejs, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: render-archive, namespace: web, creationTimestamp: "2025-12-31T23:55:05Z",
  annotations: {berth.dev/play-duration: 15s}}
spec: {runtime: nodejs, mode: {task: {}}}
---
# A whole Pod for itself, and each has something on it: waits (InsufficientCapacity).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: bundle-assets, namespace: web, creationTimestamp: "2025-12-31T23:55:10Z"}
spec: {runtime: nodejs, mode: {task: {}}, resources: {requests: {runs: "3"}}, timeout: 5m}
---
# Wants to be with a mailer, and mailers are on Pods of another runtime (UnsatisfiedRunAffinity).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: cdn-warmer, namespace: web, creationTimestamp: "2025-12-31T23:55:15Z"}
spec:
  runtime: nodejs
  mode: {task: {}}
  affinity:
    runAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: mailer}}
          topologyKey: kruntimes.io/runtime-pod
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: mailer-receipts, namespace: web, creationTimestamp: "2025-12-31T23:55:20Z", labels: {app: mailer}}
spec: {runtime: python, mode: {task: {}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: mailer-alerts, namespace: web, creationTimestamp: "2025-12-31T23:55:25Z", labels: {app: mailer}}
spec: {runtime: python, mode: {task: {}}}
---
# A runtime without Pods (NoRuntimePods).
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: resize-images, namespace: web, creationTimestamp: "2025-12-31T23:55:30Z"}
spec: {runtime: rust, mode: {task: {}}}
---

# --- Pods of shop that run --------------------------------------------------------------------------------------------

apiVersion: v1
kind: Pod
metadata: {name: web-0, namespace: shop, labels: {app: web}, creationTimestamp: "2025-12-31T23:50:00Z"}
spec:
  nodeName: worker-1
  containers: [{name: web, image: shop/web:1, resources: {requests: {cpu: "2", memory: 4Gi}}}]
status: {phase: Running}
---
# It came by another scheduler, which gave the Node more than it has: counted as it is, and overcommitted.
apiVersion: v1
kind: Pod
metadata: {name: cache-0, namespace: shop, labels: {app: cache}, creationTimestamp: "2025-12-31T23:50:05Z"}
spec:
  nodeName: worker-2
  containers: [{name: cache, image: shop/cache:1, resources: {requests: {cpu: "5", memory: 8Gi}}}]
status: {phase: Running}
---

# --- Pods of shop that wait -------------------------------------------------------------------------------------------

# Not where another Pod of its app is.
apiVersion: v1
kind: Pod
metadata: {name: web-1, namespace: shop, labels: {app: web}, creationTimestamp: "2025-12-31T23:56:00Z"}
spec:
  schedulerName: berth
  containers: [{name: web, image: shop/web:1, resources: {requests: {cpu: "2", memory: 4Gi}}}]
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - labelSelector: {matchLabels: {app: web}}
          topologyKey: topology.kubernetes.io/zone
---
# Only where the disk is fast.
apiVersion: v1
kind: Pod
metadata: {name: db-0, namespace: shop, labels: {app: db}, creationTimestamp: "2025-12-31T23:56:05Z"}
spec:
  schedulerName: berth
  nodeSelector: {disk: ssd}
  containers: [{name: db, image: shop/db:1, resources: {requests: {cpu: "1", memory: 8Gi}}}]
---
# The only one that may go to the Nodes for batch work; it ends by itself.
apiVersion: v1
kind: Pod
metadata: {name: invoices, namespace: shop, labels: {app: batch}, creationTimestamp: "2025-12-31T23:56:10Z"}
spec:
  schedulerName: berth
  restartPolicy: Never
  nodeSelector: {topology.example.com/rack: rack-b1}
  tolerations: [{key: dedicated, operator: Equal, value: batch, effect: NoSchedule}]
  containers: [{name: batch, image: shop/batch:1, resources: {requests: {cpu: "4"}}}]
---
# No Node is that big: waits (Insufficient cpu).
apiVersion: v1
kind: Pod
metadata: {name: forecast, namespace: shop, labels: {app: batch}, creationTimestamp: "2025-12-31T23:56:15Z"}
spec:
  schedulerName: berth
  restartPolicy: Never
  containers: [{name: batch, image: shop/batch:1, resources: {requests: {cpu: "32"}}}]
---
# No volume matches its claim, and its class has no provisioner: waits (NoVolumeToBind).
apiVersion: v1
kind: Pod
metadata: {name: archive-0, namespace: shop, labels: {app: archive}, creationTimestamp: "2025-12-31T23:56:20Z"}
spec:
  schedulerName: berth
  containers: [{name: archive, image: shop/archive:1, resources: {requests: {cpu: 500m}}}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: archive}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: archive, namespace: shop}
spec: {accessModes: [ReadWriteOnce], storageClassName: standard, resources: {requests: {storage: 50Gi}}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: standard}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
---
# Somebody has to open its gate first (SchedulingGated).
apiVersion: v1
kind: Pod
metadata: {name: migration, namespace: shop, creationTimestamp: "2025-12-31T23:56:25Z"}
spec:
  schedulerName: berth
  schedulingGates: [{name: example.com/approved}]
  containers: [{name: migrate, image: shop/migrate:1, resources: {requests: {cpu: "1"}}}]
---
# Another scheduler's: left alone, but shown where it would go.
apiVersion: v1
kind: Pod
metadata: {name: mailer-0, namespace: shop, creationTimestamp: "2025-12-31T23:56:30Z"}
spec:
  containers: [{name: mailer, image: shop/mailer:1, resources: {requests: {cpu: 500m}}}]
---

# --- A gang in namespace lab: four Runs of 2 gpu in one rack. mpi-1 and mpi-2 share a rack ----------------------------

apiVersion: v1
kind: Pod
metadata:
  name: mpi-1
  namespace: lab
  uid: lab-mpi-1
  labels: {runtime: mpi}
  annotations: {kruntimes.io/capacity.runs: "4", kruntimes.io/capacity.gpu: "4"}
spec: {nodeName: worker-1}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:58Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: mpi-2
  namespace: lab
  uid: lab-mpi-2
  labels: {runtime: mpi}
  annotations: {kruntimes.io/capacity.runs: "4", kruntimes.io/capacity.gpu: "4"}
spec: {nodeName: worker-2}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:58Z"}
---
apiVersion: v1
kind: Pod
metadata:
  name: mpi-3
  namespace: lab
  uid: lab-mpi-3
  labels: {runtime: mpi}
  annotations: {kruntimes.io/capacity.runs: "4", kruntimes.io/capacity.gpu: "4"}
spec: {nodeName: worker-3}
status:
  phase: Running
  conditions:
    - {type: Ready, status: "True"}
    - {type: kruntimes.io/RuntimedReady, status: "True", lastProbeTime: "2025-12-31T23:59:58Z"}
---
# Takes the room of one member. With `--play` it ends after 10 s, and the whole gang starts.
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: calibrate, namespace: lab, creationTimestamp: "2025-12-31T23:56:40Z",
  annotations: {berth.dev/play-duration: 10s}}
spec: {runtime: mpi, mode: {task: {}}, resources: {requests: {gpu: "2"}}}
status: {phase: Running, attempt: 1, assignedPod: mpi-1, assignedPodUID: lab-mpi-1}
---
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata: {name: solver, namespace: lab, creationTimestamp: "2025-12-31T23:57:00Z"}
spec:
  schedulingPolicy: {gang: {minCount: 4}}
  schedulingConstraints: {topology: [{key: topology.example.com/rack}]}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: solver-1, namespace: lab, creationTimestamp: "2025-12-31T23:57:00Z",
  annotations: {berth.dev/pod-group-name: solver}}
spec: {runtime: mpi, mode: {task: {}}, resources: {requests: {gpu: "2"}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: solver-2, namespace: lab, creationTimestamp: "2025-12-31T23:57:00Z",
  annotations: {berth.dev/pod-group-name: solver}}
spec: {runtime: mpi, mode: {task: {}}, resources: {requests: {gpu: "2"}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: solver-3, namespace: lab, creationTimestamp: "2025-12-31T23:57:00Z",
  annotations: {berth.dev/pod-group-name: solver}}
spec: {runtime: mpi, mode: {task: {}}, resources: {requests: {gpu: "2"}}}
---
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata: {name: solver-4, namespace: lab, creationTimestamp: "2025-12-31T23:57:00Z",
  annotations: {berth.dev/pod-group-name: solver}}
spec: {runtime: mpi, mode: {task: {}}, resources: {requests: {gpu: "2"}}}
---

# --- A gang in namespace studio that preempts. Three crawlers hold the memory of worker-5, which it needs -------------
#
# With `--play` its gates open after 5 s. It then evicts two of the crawlers, and starts.

apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata: {name: render, namespace: studio, creationTimestamp: "2025-12-31T23:58:00Z"}
spec:
  priority: 1000
  schedulingPolicy: {gang: {minCount: 2}}
---
apiVersion: v1
kind: Pod
metadata: {name: render-0, namespace: studio, creationTimestamp: "2025-12-31T23:58:00Z"}
spec:
  schedulerName: berth
  priority: 1000
  schedulingGroup: {podGroupName: render}
  schedulingGates: [{name: berth.dev/play}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [worker-5]}]}]
  tolerations: [{key: dedicated, operator: Equal, value: batch, effect: NoSchedule}]
  containers: [{name: main, image: studio/render:1, resources: {requests: {memory: 4Gi}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: render-1, namespace: studio, creationTimestamp: "2025-12-31T23:58:00Z"}
spec:
  schedulerName: berth
  priority: 1000
  schedulingGroup: {podGroupName: render}
  schedulingGates: [{name: berth.dev/play}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [worker-5]}]}]
  tolerations: [{key: dedicated, operator: Equal, value: batch, effect: NoSchedule}]
  containers: [{name: main, image: studio/render:1, resources: {requests: {memory: 4Gi}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: crawler-0, namespace: studio, creationTimestamp: "2025-12-31T23:40:00Z"}
spec:
  schedulerName: berth
  nodeName: worker-5
  tolerations: [{key: dedicated, operator: Equal, value: batch, effect: NoSchedule}]
  containers: [{name: main, image: studio/crawler:1, resources: {requests: {memory: 5Gi}}}]
status: {phase: Running}
---
apiVersion: v1
kind: Pod
metadata: {name: crawler-1, namespace: studio, creationTimestamp: "2025-12-31T23:41:00Z"}
spec:
  schedulerName: berth
  nodeName: worker-5
  tolerations: [{key: dedicated, operator: Equal, value: batch, effect: NoSchedule}]
  containers: [{name: main, image: studio/crawler:1, resources: {requests: {memory: 5Gi}}}]
status: {phase: Running}
---
apiVersion: v1
kind: Pod
metadata: {name: crawler-2, namespace: studio, creationTimestamp: "2025-12-31T23:42:00Z"}
spec:
  schedulerName: berth
  nodeName: worker-5
  tolerations: [{key: dedicated, operator: Equal, value: batch, effect: NoSchedule}]
  containers: [{name: main, image: studio/crawler:1, resources: {requests: {memory: 5Gi}}}]
status: {phase: Running}
