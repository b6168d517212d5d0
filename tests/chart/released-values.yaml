# The values that `helm upgrade --reuse-values` carries over from a default install of b25db46. Never update this file.
nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
commonLabels: {}
image:
  repository: berth-server
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
replicaCount: 2
role: scheduler
driver: in-process
events: true
logFormat: json
leaderElection:
  leaseName: berth
  leaseNamespace: ""
kinds:
  pod:
    mode: "off"
    schedulerNames: [berth]
    runtimePods: false
groups:
  podGroup: "off"
  compositePodGroup: "off"
config: {}
tls:
  mode: generated
  secretName: ""
  clientCertificates: false
  certManager:
    issuerRef: {}
    duration: 2160h
  extraNames: []
auth: kubernetes
service:
  type: ClusterIP
  port: 50051
  annotations: {}
socket:
  enabled: false
metrics:
  enabled: true
  port: 9464
  tokenSecretName: ""
  tls: false
  service:
    annotations: {}
  renderMode: skipIfMissing
  serviceMonitor:
    enabled: false
    interval: 30s
    scrapeTimeout: 10s
    labels: {}
    relabelings: []
    metricRelabelings: []
  prometheusRule:
    enabled: false
    labels: {}
grafanaDashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}
serviceAccount:
  create: true
  name: ""
  annotations: {}
rbac:
  create: true
  viewer: true
resources:
  requests: {cpu: 100m, memory: 256Mi}
  limits: {memory: 1Gi}
strategy:
  type: RollingUpdate
  rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
preStopSleepSeconds: 5
terminationGracePeriodSeconds: 35
podDisruptionBudget:
  enabled: true
  minAvailable: 1
networkPolicy:
  enabled: false
  callers: []
  scrapers: []
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53}, {port: 443}, {port: 6443}, {port: 8443}]
podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
startupProbe: {periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 90}
livenessProbe: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
readinessProbe: {periodSeconds: 3, timeoutSeconds: 3, failureThreshold: 3}
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
extraObjects: []
