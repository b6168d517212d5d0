# Generated from Kubernetes' sources by `make rules-docs`. A field that is not listed is GA.
AllocatedDeviceStatus.shareID:
  DRAConsumableCapacity: {default: true, stage: GA}
AllocationResult.allocationTimestamp:
  DRADeviceBindingConditions: {default: true, stage: GA}
  DRAResourceClaimDeviceStatus: {default: true, stage: GA}
ContainerStatus.allocatedResourcesStatus:
  ResourceHealthStatus: {default: true, stage: Beta}
ContainerStatus.stopSignal:
  ContainerStopSignals: {default: true, stage: Beta}
Counter.consumptionPolicy:
  DRASharedConsumableCapacity: {default: false, stage: Alpha}
CounterRequirement.valueFrom:
  DRASharedConsumableCapacity: {default: false, stage: Alpha}
Device.allNodes:
  DRAPartitionableDevices: {default: true, stage: GA}
Device.allowMultipleAllocations:
  DRAConsumableCapacity: {default: true, stage: GA}
Device.bindingConditions:
  DRADeviceBindingConditions: {default: true, stage: GA}
  DRAResourceClaimDeviceStatus: {default: true, stage: GA}
Device.bindingFailureConditions:
  DRADeviceBindingConditions: {default: true, stage: GA}
  DRAResourceClaimDeviceStatus: {default: true, stage: GA}
Device.bindsToNode:
  DRADeviceBindingConditions: {default: true, stage: GA}
  DRAResourceClaimDeviceStatus: {default: true, stage: GA}
Device.consumesCounters:
  DRAPartitionableDevices: {default: true, stage: GA}
Device.nodeAllocatableResources:
  DRANodeAllocatableResources: {default: true, stage: Beta}
Device.nodeName:
  DRAPartitionableDevices: {default: true, stage: GA}
Device.nodeSelector:
  DRAPartitionableDevices: {default: true, stage: GA}
Device.taints:
  DRADeviceTaints: {default: true, stage: GA}
DeviceAttribute.bools:
  DRAListTypeAttributes: {default: true, stage: Beta}
DeviceAttribute.ints:
  DRAListTypeAttributes: {default: true, stage: Beta}
DeviceAttribute.strings:
  DRAListTypeAttributes: {default: true, stage: Beta}
DeviceAttribute.versions:
  DRAListTypeAttributes: {default: true, stage: Beta}
DeviceCapacity.requestPolicy:
  DRAConsumableCapacity: {default: true, stage: GA}
DeviceConstraint.distinctAttribute:
  DRAConsumableCapacity: {default: true, stage: GA}
DeviceCounterConsumption.compatibilityGroups:
  DRADeviceCompatibilityGroups: {default: false, stage: Alpha}
DeviceRequest.firstAvailable:
  DRAPrioritizedList: {default: true, stage: GA}
DeviceRequestAllocationResult.adminAccess:
  DRAAdminAccess: {default: true, stage: GA}
DeviceRequestAllocationResult.bindingConditions:
  DRADeviceBindingConditions: {default: true, stage: GA}
  DRAResourceClaimDeviceStatus: {default: true, stage: GA}
DeviceRequestAllocationResult.bindingFailureConditions:
  DRADeviceBindingConditions: {default: true, stage: GA}
  DRAResourceClaimDeviceStatus: {default: true, stage: GA}
DeviceRequestAllocationResult.consumedCapacity:
  DRAConsumableCapacity: {default: true, stage: GA}
DeviceRequestAllocationResult.consumedCounters:
  DRASharedConsumableCapacity: {default: false, stage: Alpha}
DeviceRequestAllocationResult.shareID:
  DRAConsumableCapacity: {default: true, stage: GA}
DeviceRequestAllocationResult.skipNodeOperations:
  DRAOptionalNodeOperations: {default: true, stage: Beta}
DeviceRequestAllocationResult.tolerations:
  DRADeviceTaints: {default: true, stage: GA}
DeviceSubRequest.capacity:
  DRAConsumableCapacity: {default: true, stage: GA}
DeviceSubRequest.derivedAttributes:
  DRADerivedAttributes: {default: false, stage: Alpha}
DeviceSubRequest.tolerations:
  DRADeviceTaints: {default: true, stage: GA}
ExactDeviceRequest.adminAccess:
  DRAAdminAccess: {default: true, stage: GA}
ExactDeviceRequest.capacity:
  DRAConsumableCapacity: {default: true, stage: GA}
ExactDeviceRequest.derivedAttributes:
  DRADerivedAttributes: {default: false, stage: Alpha}
ExactDeviceRequest.tolerations:
  DRADeviceTaints: {default: true, stage: GA}
NodeSpec.podPreemptionPolicy:
  InPlacePodVerticalScalingSchedulerPreemption: {default: true, stage: Beta}
NodeStatus.declaredFeatures:
  NodeDeclaredFeatures: {default: true, stage: GA}
PodSpec.evictionResponders:
  EvictionRequestAPI: {default: false, stage: Alpha}
PodSpec.hostnameOverride:
  HostnameOverride: {default: true, stage: GA}
PodSpec.podNetwork:
  NetworkIsolatedPods: {default: false, stage: Alpha}
PodSpec.resources:
  PodLevelResources: {default: true, stage: GA}
PodSpec.schedulingGroup:
  GenericWorkload: {default: false, stage: Beta}
PodStatus.allocatedResources:
  InPlacePodLevelResourcesVerticalScaling: {default: true, stage: GA}
PodStatus.extendedResourceClaimStatus:
  DRAExtendedResource: {default: true, stage: GA}
PodStatus.extraNodeAllocatableResources:
  DRANodeAllocatableResources: {default: true, stage: Beta}
PodStatus.resources:
  InPlacePodLevelResourcesVerticalScaling: {default: true, stage: GA}
PodStatus.volumeStatuses:
  CSIVolumeHealth: {default: false, stage: Alpha}
  DynamicNodeLocalEphemeralVolumes: {default: false, stage: Alpha}
ResourceClaimStatus.devices:
  DRAResourceClaimDeviceStatus: {default: true, stage: GA}
ResourceSliceSpec.partitionTypeAttribute:
  DRAPartitionableDevicesType: {default: false, stage: Alpha}
ResourceSliceSpec.perDeviceNodeSelection:
  DRAPartitionableDevices: {default: true, stage: GA}
ResourceSliceSpec.sharedCounters:
  DRAPartitionableDevices: {default: true, stage: GA}
ResourceSliceSpec.skipNodeOperations:
  DRAOptionalNodeOperations: {default: true, stage: Beta}
