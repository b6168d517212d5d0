# Where custom kinds keep their Pod templates, counts and minimum. docs/reference/workload-kinds.md has the format.
kinds:
  - group: jobset.x-k8s.io
    kind: JobSet
    labels:
      jobset.sigs.k8s.io/jobset-name: "{name}"
      jobset.sigs.k8s.io/jobset-uid: "{name}"
      jobset.sigs.k8s.io/replicatedjob-name: "{set}"
      jobset.sigs.k8s.io/job-index: "{index}"
      jobset.sigs.k8s.io/job-global-index: "{globalIndex}"
      jobset.sigs.k8s.io/job-key: &job "{name}-{set}-{index}"
      batch.kubernetes.io/job-completion-index: "{pod}"
      batch.kubernetes.io/job-name: *job
      batch.kubernetes.io/controller-uid: *job
      job-name: *job
      controller-uid: *job
    exclusive: {annotation: alpha.jobset.sigs.k8s.io/exclusive-topology, label: jobset.sigs.k8s.io/job-key}
    caveats:
      spec.scheduling: the scheduling policy of the JobSet
      spec.volumeClaimPolicies: the claims that the JobSet creates
    podSets:
      - each: spec.replicatedJobs
        template: [template.spec.template]
        replicas: replicas
        size: template.spec.parallelism
        maxSize: template.spec.completions
        caveats:
          dependsOn: the order of its Jobs; all are placed at once
          template.spec.scheduling: the scheduling policy of its Jobs
  - group: leaderworkerset.x-k8s.io
    kind: LeaderWorkerSet
    copies: spec.replicas
    labels:
      leaderworkerset.sigs.k8s.io/name: "{name}"
      leaderworkerset.sigs.k8s.io/group-index: "{index}"
      leaderworkerset.sigs.k8s.io/group-key: "{name}-group-{index}"
      leaderworkerset.sigs.k8s.io/worker-index: "{pod}"
    exclusive:
      annotation: leaderworkerset.sigs.k8s.io/exclusive-topology
      label: leaderworkerset.sigs.k8s.io/group-key
      allNamespaces: false
    caveats:
      spec.leaderWorkerTemplate.subGroupPolicy: its subgroups
      spec.leaderWorkerTemplate.volumeClaimTemplates: its volume claim templates
    podSets:
      - name: leader
        template: [spec.leaderWorkerTemplate.leaderTemplate, spec.leaderWorkerTemplate.workerTemplate]
      - {name: worker, template: [spec.leaderWorkerTemplate.workerTemplate], size: spec.leaderWorkerTemplate.size, sizeOffset: -1}
  - group: ray.io
    kind: RayCluster
    labels:
      ray.io/cluster: "{name}"
      ray.io/group: "{Set}"
      ray.io/worker-group-replica-name: "{Set}-{index}"
      ray.io/worker-group-replica-index: "{index}"
      ray.io/replica-host-index: "{pod}"
    gangLabel: [ray.io/gang-scheduling-enabled, ray.io/scheduler-name, volcano.sh/queue-name, kai.scheduler/queue]
    gangSchedulers: [volcano, kai-scheduler]
    caveats: {spec.enableInTreeAutoscaling: the workers that its autoscaler adds}
    podSets:
      - {name: headgroup, template: [spec.headGroupSpec.template]}
      - each: spec.workerGroupSpecs
        nameFrom: groupName
        template: [template]
        replicas: replicas
        defaultReplicas: 0
        minReplicas: minReplicas
        maxReplicas: maxReplicas
        size: numOfHosts
        unless: suspend
  - group: ray.io
    kind: RayJob
    embeds: {path: spec.rayClusterSpec, group: ray.io, kind: RayCluster}
    caveats: {spec.clusterSelector: the existing RayCluster that it runs on}
    podSets:
      - name: submitter
        when: {spec.submissionMode: [null, K8sJobMode]}
        template: [spec.submitterPodTemplate]
        defaultTemplate:
          spec:
            containers:
              - {name: submitter, resources: {requests: {cpu: 500m, memory: 200Mi}, limits: {cpu: "1", memory: 1Gi}}}
  - group: ray.io
    kind: RayService
    embeds: {path: spec.rayClusterConfig, group: ray.io, kind: RayCluster}
  - &training
    group: kubeflow.org
    kind: PyTorchJob
    labels:
      training.kubeflow.org/job-name: "{name}"
      training.kubeflow.org/replica-type: "{set}"
      training.kubeflow.org/replica-index: "{pod}"
    minimum: spec.runPolicy.schedulingPolicy.minAvailable
    gangSchedulers: [volcano]
    caveats: {spec.elasticPolicy.metrics: the workers that its autoscaler adds}
    podSets: [{each: spec.pytorchReplicaSpecs, template: [template], size: replicas}]
  - {<<: *training, kind: TFJob, podSets: [{each: spec.tfReplicaSpecs, template: [template], size: replicas}]}
  - {<<: *training, kind: XGBoostJob, podSets: [{each: spec.xgbReplicaSpecs, template: [template], size: replicas}]}
  - {<<: *training, kind: PaddleJob, podSets: [{each: spec.paddleReplicaSpecs, template: [template], size: replicas}]}
  - {<<: *training, kind: JAXJob, podSets: [{each: spec.jaxReplicaSpecs, template: [template], size: replicas}]}
  - {<<: *training, kind: MXJob, podSets: [{each: spec.mxReplicaSpecs, template: [template], size: replicas}]}
  - <<: *training
    kind: MPIJob
    labels:
      training.kubeflow.org/job-name: "{name}"
      training.kubeflow.org/job-role: "{set}"
      training.kubeflow.org/replica-type: "{set}"
      training.kubeflow.org/replica-index: "{index}"
    podSets: [{each: spec.mpiReplicaSpecs, template: [template], replicas: replicas, defaultReplicas: {worker: 0}}]
  - group: batch.volcano.sh
    kind: Job
    labels: {volcano.sh/job-name: "{name}", volcano.sh/task-spec: "{set}", volcano.sh/task-index: "{index}"}
    gang: true
    minimum: spec.minAvailable
    caveats: {spec.networkTopology: its network topology, spec.volumes: the volumes of the Job}
    podSets:
      - each: spec.tasks
        template: [template]
        replicas: replicas
        defaultReplicas: 0
        caveats:
          minAvailable: the minAvailable of single tasks
          dependsOn: the order of its tasks; all are placed at once
          partitionPolicy: the partitions of its tasks
  - group: batch.volcano.sh
    kind: CronJob
    embeds: {path: spec.jobTemplate.spec, group: batch.volcano.sh, kind: Job}
  - group: workload.codeflare.dev
    kind: AppWrapper
    embeds: {each: spec.components, path: template}
  - group: kruntimes.io
    kind: Runtime
    labels: {runtime: "{name}", app: "kruntimes-{name}"}
    caveats: {spec: the container and the default requests that the Runtime controller adds}
    podSets: [{template: [spec.template], podFields: spec, replicas: spec.replicas, minReplicas: 1}]
  - group: serving.kserve.io
    kind: InferenceService
    labels: {serving.kserve.io/inferenceservice: "{name}", component: predictor}
    caveats:
      spec: the containers and the default requests that KServe adds
      spec.transformer: its transformer
      spec.explainer: its explainer
      spec.predictor.workerSpec: its worker Pods
    podSets:
      - name: predictor
        podFields: spec.predictor
        resources:
          - spec.predictor.model.resources
          - spec.predictor.huggingface.resources
          - spec.predictor.lightgbm.resources
          - spec.predictor.onnx.resources
          - spec.predictor.paddle.resources
          - spec.predictor.pmml.resources
          - spec.predictor.pytorch.resources
          - spec.predictor.sklearn.resources
          - spec.predictor.tensorflow.resources
          - spec.predictor.triton.resources
          - spec.predictor.xgboost.resources
        replicas: spec.predictor.minReplicas
        minReplicas: 1
  - &monitoring
    group: monitoring.coreos.com
    kind: Prometheus
    caveats: {spec: the containers and volumes that the operator adds}
    podSets: [{podFields: spec, replicas: spec.replicas, size: spec.shards}]
    placementFields:
      - spec.replicas
      - spec.shards
      - spec.paused
      - spec.resources
      - spec.containers
      - spec.initContainers
      - spec.thanos
      - spec.podMetadata
      - spec.nodeSelector
      - spec.affinity
      - spec.tolerations
      - spec.topologySpreadConstraints
      - spec.priorityClassName
      - spec.schedulerName
      - spec.runtimeClassName
      - spec.hostNetwork
      - spec.storage
      - spec.volumes
      - spec.volumeMounts
      - spec.secrets
      - spec.configMaps
      - spec.serviceAccountName
      - spec.securityContext
  - {<<: *monitoring, kind: Alertmanager}
  # These common kinds create no Pods. Any other custom resource may.
  - {group: apiextensions.k8s.io, kind: CustomResourceDefinition}
  - {group: cert-manager.io, kind: Certificate}
  - {group: cert-manager.io, kind: ClusterIssuer}
  - {group: cert-manager.io, kind: Issuer}
  - {group: external-secrets.io, kind: ClusterSecretStore}
  - {group: external-secrets.io, kind: ExternalSecret}
  - {group: external-secrets.io, kind: SecretStore}
  - {group: gateway.networking.k8s.io, kind: GRPCRoute}
  - {group: gateway.networking.k8s.io, kind: HTTPRoute}
  - {group: gateway.networking.k8s.io, kind: ReferenceGrant}
  - {group: kueue.x-k8s.io, kind: ClusterQueue}
  - {group: kueue.x-k8s.io, kind: LocalQueue}
  - {group: kueue.x-k8s.io, kind: ResourceFlavor}
  - {group: kueue.x-k8s.io, kind: Topology}
  - {group: kueue.x-k8s.io, kind: WorkloadPriorityClass}
  - {group: kyverno.io, kind: ClusterPolicy}
  - {group: kyverno.io, kind: Policy}
  - {group: monitoring.coreos.com, kind: AlertmanagerConfig}
  - {group: monitoring.coreos.com, kind: PodMonitor}
  - {group: monitoring.coreos.com, kind: Probe}
  - {group: monitoring.coreos.com, kind: PrometheusRule}
  - {group: monitoring.coreos.com, kind: ServiceMonitor}
  - {group: networking.istio.io, kind: DestinationRule}
  - {group: networking.istio.io, kind: Gateway}
  - {group: networking.istio.io, kind: ServiceEntry}
  - {group: networking.istio.io, kind: VirtualService}
  - {group: route.openshift.io, kind: Route}
  - {group: scheduling.run.ai, kind: Queue}
  - {group: scheduling.volcano.sh, kind: Queue}
  - {group: traefik.io, kind: IngressRoute}
  - {group: traefik.io, kind: IngressRouteTCP}
  - {group: traefik.io, kind: IngressRouteUDP}
  - {group: traefik.io, kind: Middleware}
  - {group: traefik.io, kind: MiddlewareTCP}
  - {group: traefik.io, kind: ServersTransport}
  - {group: traefik.io, kind: TLSOption}
  - {group: traefik.io, kind: TLSStore}
  - {group: traefik.io, kind: TraefikService}
