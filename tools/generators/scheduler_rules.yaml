# How Berth treats each default plugin of kube-scheduler, and each field of a Pod, a Node, a ResourceSlice and a
# ResourceClaim. The stage and default of each field are in feature_gates.yaml.
# tests/cluster/test_completeness.py compares the names with the real programs. `make rules-docs` updates the docs.
#
# Each entry has exactly one of these keys, whose value is the explanation in the docs:
#   evaluated    Berth follows the rule. A plugin's entry names Berth's `filter`, or its `score` and `weight`, or both.
#   caveat       An answer that the rule could change has a caveat, which starts with the name of a plugin.
#   irrelevant   The rule changes no placement.
# A plugin that needs a feature gate names it as `gate`. A field that only admission reads has `admission: true`.
plugins:
  SchedulingGates: {evaluated: A gated Pod is not queued.}
  PrioritySort: {evaluated: "The queue orders Pods by priority, then by age."}
  NodeName: {evaluated: A Pod with `nodeName` is evaluated for that Node only., filter: NodeName}
  NodeUnschedulable: {evaluated: Cordoned Nodes., filter: NodeUnschedulable}
  TaintToleration: {evaluated: Taints and tolerations., filter: TaintToleration, score: TaintToleration, weight: 3}
  NodeAffinity: {evaluated: Node selectors and node affinity., filter: NodeAffinity, score: NodeAffinity, weight: 2}
  NodePorts: {evaluated: Host ports., filter: NodePorts}
  DeferredPodScheduling:
    evaluated: Preemption for a deferred resize, with its condition and Events, if preemption is enabled.
  NodeResourcesFit: {evaluated: Resource requests., filter: NodeResourcesFit, score: NodeResourcesFit, weight: 1}
  VolumeRestrictions: {evaluated: ReadWriteOncePod claims and conflicts of inline disks., filter: NodeVolumes}
  NodeVolumeLimits: {evaluated: Attach limits and required CSI drivers., filter: NodeVolumes}
  VolumeBinding:
    evaluated: Claims that wait for their first consumer. NodeVolumes checks bound claims.
    filter: VolumeBinding
    score: VolumeBinding
    weight: 1
  VolumeZone: {evaluated: The zone and region labels of volumes., filter: NodeVolumes}
  PodTopologySpread:
    evaluated: A Pod's own constraints, and the default ones.
    filter: PodTopologySpread
    score: PodTopologySpread
    weight: 2
  InterPodAffinity:
    evaluated: Pod affinity and anti-affinity.
    filter: InterPodAffinity
    score: InterPodAffinity
    weight: 2
  DynamicResources:
    evaluated: Everything that is GA. Other fields get a caveat.
    filter: DynamicResources
    score: DynamicResources
    weight: 2
  DefaultPreemption: {caveat: "Berth evicts Pods of lower priority only for its own Pods, and only with `preemption.enabled`."}
  NodeResourcesBalancedAllocation:
    evaluated: The balance of cpu and memory.
    score: NodeResourcesBalancedAllocation
    weight: 1
  ImageLocality: {evaluated: The images that a Node already has., score: ImageLocality, weight: 1}
  DefaultBinder: {evaluated: Berth creates the Binding in mode `schedule`.}
  NodeDeclaredFeatures: {evaluated: The features that a Pod needs of its Node., filter: NodeDeclaredFeatures}
  GangScheduling: {evaluated: "See [Groups](../concepts/groups.md).", gate: GenericWorkload}
  TopologyPlacementGenerator:
    evaluated: See [Groups](../concepts/groups.md).
    gate: TopologyAwareWorkloadScheduling
  PodGroupPodsCount: {evaluated: "See [Groups](../concepts/groups.md).", gate: TopologyAwareWorkloadScheduling}

PodSpec:
  activeDeadlineSeconds: {evaluated: It selects the scope of a ResourceQuota in a simulation.}
  affinity: {evaluated: NodeAffinity and InterPodAffinity.}
  automountServiceAccountToken: &identity {irrelevant: The Pod's identity is the same on every Node.}
  containers: {evaluated: "Requests, host ports, images and required Node features."}
  dnsConfig: &names {irrelevant: The kubelet configures host names and DNS after the binding.}
  dnsPolicy: *names
  enableServiceLinks: {irrelevant: It only adds environment variables.}
  ephemeralContainers: {irrelevant: They request no resources and cannot be set when a Pod is created.}
  evictionResponders: &ending {irrelevant: It only affects how the Pod ends.}
  hostAliases: *names
  hostIPC: &sharing {irrelevant: Every Node can share this Linux namespace.}
  hostNetwork: {evaluated: NodePorts and NodeDeclaredFeatures.}
  hostPID: *sharing
  hostUsers: {evaluated: NodeDeclaredFeatures.}
  hostname: *names
  hostnameOverride: *names
  imagePullSecrets: {irrelevant: The kubelet pulls images after the binding.}
  initContainers: {evaluated: "Like `containers`. Sidecars add to the requests, and others set a minimum."}
  nodeName: {evaluated: NodeName. A bound Pod uses its Node's capacity.}
  nodeSelector: {evaluated: NodeAffinity.}
  os: {irrelevant: Only the kubelet checks it. Use a node selector on `kubernetes.io/os`.}
  overhead: {evaluated: It is added to the requests.}
  podNetwork: {evaluated: NodeDeclaredFeatures.}
  preemptionPolicy: {caveat: "DefaultPreemption, unless the policy is `Never`."}
  priority: {evaluated: "The order of the queue, and which nominations count."}
  priorityClassName: {evaluated: Admission turns it into `priority`., admission: true}
  readinessGates: {irrelevant: Readiness is determined after the binding.}
  resourceClaims: {evaluated: DynamicResources.}
  resources: {evaluated: Pod-level requests and required Node features.}
  restartPolicy: *ending
  runtimeClassName: {evaluated: "Admission turns it into overhead, a node selector and tolerations.", admission: true}
  schedulerName: {evaluated: It decides whether Berth binds the Pod.}
  schedulingGates: {evaluated: SchedulingGates.}
  schedulingGroup: {evaluated: "See [Groups](../concepts/groups.md)."}
  securityContext: {evaluated: NodeDeclaredFeatures.}
  serviceAccount: *identity
  serviceAccountName: *identity
  setHostnameAsFQDN: *names
  shareProcessNamespace: *sharing
  subdomain: *names
  terminationGracePeriodSeconds: *ending
  tolerations: {evaluated: TaintToleration and NodeUnschedulable.}
  topologySpreadConstraints: {evaluated: PodTopologySpread.}
  volumes: {evaluated: The volume plugins and ImageLocality.}

NodeSpec:
  configSource: &unused {irrelevant: Kubernetes no longer uses it.}
  externalID: *unused
  podCIDR: &addresses {irrelevant: kube-scheduler does not consider IP addresses.}
  podCIDRs: *addresses
  podPreemptionPolicy: {evaluated: A Node can disable preemption for resizes.}
  providerID: {irrelevant: It only identifies the machine to the cloud provider.}
  taints: {evaluated: TaintToleration and PodTopologySpread.}
  unschedulable: {evaluated: NodeUnschedulable.}

NodeStatus:
  addresses: *addresses
  allocatable: {evaluated: NodeResourcesFit and NodeResourcesBalancedAllocation.}
  capacity: {irrelevant: "Pods are fitted to `allocatable`, which the API server defaults to this field."}
  conditions: {irrelevant: "The node lifecycle controller turns conditions into taints, which are evaluated."}
  config: *unused
  daemonEndpoints: {irrelevant: It only has the kubelet's port.}
  declaredFeatures: {evaluated: NodeDeclaredFeatures.}
  features: &runtime {irrelevant: It describes the container runtime. kube-scheduler does not read it.}
  images: {evaluated: ImageLocality.}
  nodeInfo: {irrelevant: Pods select the operating system and the architecture by labels.}
  phase: *unused
  runtimeHandlers: *runtime
  volumesAttached: &attached {irrelevant: Attach limits count the volumes of Pods and VolumeAttachments instead.}
  volumesInUse: *attached

PodStatus:
  allocatedResources: &totals {evaluated: "A total for a bound Pod, which includes its overhead and extra resources."}
  conditions: {evaluated: "PodScheduled, the eviction of a group, and whether a resize is deferred or infeasible."}
  containerStatuses: &containers {evaluated: The requests of a bound Pod during a resize.}
  ephemeralContainerStatuses: {irrelevant: Ephemeral containers request no resources.}
  extendedResourceClaimStatus: {evaluated: DynamicResources.}
  extraNodeAllocatableResources: {evaluated: They are added to the requests of a bound Pod.}
  hostIP: *addresses
  hostIPs: *addresses
  initContainerStatuses: *containers
  message: &report {irrelevant: kube-scheduler does not read it.}
  nominatedNodeName: {evaluated: The Pod holds capacity on that Node against Pods of the same or lower priority.}
  observedGeneration: *report
  phase: {evaluated: A Pod that has succeeded or failed uses no capacity.}
  podIP: *addresses
  podIPs: *addresses
  qosClass: *report
  reason: {evaluated: "A Node whose kubelet has rejected a Pod ranks last for the Pod's controller, for ten minutes."}
  resize: {irrelevant: The condition PodResizePending has replaced it.}
  resourceClaimStatuses: {evaluated: DynamicResources.}
  resources: *totals
  startTime: {evaluated: The order of victims.}
  volumeStatuses: *report

ContainerStatus:
  allocatedResources: {evaluated: The requests that the kubelet has admitted.}
  allocatedResourcesStatus: *report
  containerID: *report
  image: *report
  imageID: *report
  lastState: *report
  name: &name {evaluated: Other fields refer to it.}
  ready: *report
  resources: {evaluated: The requests that the running container has.}
  restartCount: *report
  started: *report
  state: {evaluated: A container that was removed from the spec counts while it runs.}
  stopSignal: *report
  user: *report
  volumeMounts: *report

ExtraNodeAllocatableResource:
  containerName: {evaluated: The entry without a name has the Pod's total.}
  limits: {irrelevant: Only requests use capacity.}
  requests: {evaluated: NodeResourcesFit.}

ResourceSliceSpec:
  allNodes: &reach {evaluated: The Nodes that can use a device.}
  devices: {evaluated: The devices to allocate.}
  driver: &device {evaluated: It identifies a device.}
  nodeName: *reach
  nodeSelector: *reach
  partitionTypeAttribute: *report
  perDeviceNodeSelection: *reach
  pool: {evaluated: Only the devices of a complete pool are allocated.}
  sharedCounters: &counters {evaluated: Partitionable devices.}
  skipNodeOperations: &skips {evaluated: The Node must declare the feature DRAOptionalNodeOperations.}

ResourcePool:
  generation: {evaluated: Only the newest generation counts.}
  name: *device
  resourceSliceCount: {evaluated: Whether the pool is complete.}

CounterSet:
  counters: *counters
  name: *name

Counter:
  consumptionPolicy: &skipped {caveat: The devices that it concerns are skipped.}
  value: *counters

Device:
  allNodes: *reach
  allowMultipleAllocations: &capacity {evaluated: Consumable capacity.}
  attributes: &attributes {evaluated: Selectors and constraints.}
  bindingConditions: &conditions {evaluated: Binding conditions.}
  bindingFailureConditions: *conditions
  bindsToNode: {evaluated: The allocation is limited to the chosen Node.}
  capacity: &amount {evaluated: Selectors and consumable capacity.}
  consumesCounters: *counters
  name: *device
  nodeAllocatableResources: *skipped
  nodeName: *reach
  nodeSelector: *reach
  taints: &taints {evaluated: Device taints.}

DeviceAttribute:
  bool: *attributes
  bools: *attributes
  int: *attributes
  ints: *attributes
  string: *attributes
  strings: *attributes
  version: *attributes
  versions: *attributes

DeviceCapacity:
  requestPolicy: *capacity
  value: *amount

CapacityRequestPolicy: {default: *capacity, validRange: *capacity, validValues: *capacity}

CapacityRequestPolicyRange: {max: *capacity, min: *capacity, step: *capacity}

DeviceCounterConsumption:
  compatibilityGroups: *skipped
  counterSet: *counters
  counters: *counters

CounterRequirement:
  value: *counters
  valueFrom: *skipped

DeviceTaint:
  effect: *taints
  key: *taints
  timeAdded: {irrelevant: It only sets when a running Pod is evicted.}
  value: *taints

ResourceClaimSpec:
  devices: &wanted {evaluated: The devices to search for.}

DeviceClaim:
  config: &copied {irrelevant: It is only copied into the allocation.}
  constraints: &constraints {evaluated: Constraints across devices.}
  requests: *wanted

DeviceRequest:
  exactly: *wanted
  firstAvailable: {evaluated: Prioritized lists.}
  name: *name

ExactDeviceRequest:
  adminAccess: &admin {evaluated: Admin access.}
  allocationMode: *wanted
  capacity: *capacity
  count: *wanted
  derivedAttributes: &unbound {caveat: The Pod is not bound.}
  deviceClassName: *wanted
  selectors: *wanted
  tolerations: *taints

DeviceSubRequest:
  allocationMode: *wanted
  capacity: *capacity
  count: *wanted
  derivedAttributes: *unbound
  deviceClassName: *wanted
  name: *name
  selectors: *wanted
  tolerations: *taints

DeviceSelector:
  cel: &cel {evaluated: "[Devices](../reference/pods.md#unsupported-devices) lists the functions that get a caveat."}

CELDeviceSelector: {expression: *cel}

CapacityRequirements: {requests: *capacity}

DeviceToleration: {effect: *taints, key: *taints, operator: *taints, tolerationSeconds: *copied, value: *taints}

DeviceConstraint: {distinctAttribute: *constraints, matchAttribute: *constraints, requests: *constraints}

ResourceClaimStatus:
  allocation: &allocated {evaluated: The devices that are in use.}
  devices: *conditions
  reservedFor: &consumer {evaluated: The Pods and PodGroups that use the claim.}

AllocationResult:
  allocationTimestamp: {evaluated: The wait for binding conditions starts then.}
  devices: *allocated
  nodeSelector: {evaluated: The Nodes that can use the claim.}

DeviceAllocationResult:
  config: &driver {irrelevant: Only the kubelet or the driver acts on it.}
  results: *allocated

DeviceRequestAllocationResult:
  adminAccess: *admin
  bindingConditions: *conditions
  bindingFailureConditions: *conditions
  consumedCapacity: *capacity
  consumedCounters: {caveat: It is not counted. The pool of such a device has a caveat.}
  device: *device
  driver: *device
  pool: *device
  request: {evaluated: The entry of a prioritized list that was chosen.}
  shareID: *capacity
  skipNodeOperations: *skips
  tolerations: {irrelevant: They only prevent the eviction of a running Pod.}

ResourceClaimConsumerReference: {apiGroup: *consumer, name: *consumer, resource: *consumer, uid: *consumer}

AllocatedDeviceStatus:
  conditions: *conditions
  data: *report
  device: *device
  driver: *device
  networkData: *report
  pool: *device
  shareID: *capacity
