apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/kubelet/volume-plugins

# Only the node's own processes can reach its network.
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}

# Run on any host, with no systemd and no precedence over the host's processes.
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0

# There is no registry to pull a collected image from, and no other node to evict to.
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 0%}
localStorageCapacityIsolation: false
