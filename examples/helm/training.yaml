# Values for a cluster of training jobs, to add to a set-up in which Berth places Pods. Gangs start sooner, and small
# jobs wait longer. See docs/tasks/training-gang.md.
config:
  queue:
    maxReservations: 1  # for each node pool; more would idle further Nodes, and help gangs little
    giveUpAfter: 24h    # training jobs run for hours. Give services a higher priority, or they can wait that long

  # Helm replaces a list, and does not merge it. If your set-up has `profiles`, as second-scheduler.yaml does, name this
  # file FIRST, and copy these plugins to the profile that places your Pods.
  profiles:
    - name: default
      plugins:
        NodeResourcesFit:
          arguments:
            scoringStrategy:
              type: MostAllocated  # packs Pods, so that whole Nodes stay free
              resources:
                - {name: nvidia.com/gpu, weight: 5}
                # No score counts GPUs by claim. Such Pods, and those without GPUs, are packed by these:
                - {name: cpu, weight: 1}
                - {name: memory, weight: 1}
        # Five times the default weights, so that packing does not put the replicas of a service on one Node.
        PodTopologySpread: {weight: 10}
        InterPodAffinity: {weight: 10}
        NodeAffinity: {weight: 10}
        TaintToleration: {weight: 15}
