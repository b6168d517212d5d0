"""Slow deciders that follow the rules alone, and import nothing from Berth.

The agreement tests compare the oracles and Berth with a real kube-scheduler. Every accepted difference has a name.

- Pods. The feasible Nodes, the counts of rejections and the chosen Node must agree. kube-scheduler reveals the
  feasible Nodes to a test extender.
- Realistic worlds. The real controllers and admission plugins make the Pods, and no answer may have a caveat.
- Groups. kube-scheduler breaks ties at random, and one tie can decide whether a later child fits. So after a
  difference, Berth runs again with other ways to break ties.

Random worlds contain only the rules that their author knew. So `tests/cluster/test_completeness.py` takes the default
plugins from the real kube-scheduler, and the fields of Pods, Nodes, ResourceSlices and ResourceClaims from the API
server's OpenAPI schema. The test fails if a plugin or a field is missing from `tools/generators/scheduler_rules.yaml`.
Fields that are nested in a Pod's spec or in a Node, such as the fields of a container, are not covered.

The oracle and Berth could also share a mistake in counting requests. So both must count the requests of 800 random Pods
as Kubernetes' own `PodRequests` does. `testkit/generators/pod_requests` recorded these counts.
"""
