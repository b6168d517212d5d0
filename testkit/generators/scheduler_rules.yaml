# How Berth treats each default plugin of kube-scheduler, and each field of a Pod and a Node.
# tests/cluster/test_completeness.py compares the names with the real programs. `make rules-docs` updates the docs.
#
# Each entry has exactly one of these keys, whose value is the explanation in the docs:
#   evaluated    Berth follows the rule. A plugin's entry names Berth's `filter`, or its `score` and `weight`, or both.
#   caveat       An answer that the rule could change has a caveat, which starts with the name of the plugin.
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
    irrelevant: It acts only on bound Pods whose resize is deferred. Berth does not preempt to make a resize fit.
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
  podPreemptionPolicy: {irrelevant: Only DeferredPodScheduling reads it.}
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
