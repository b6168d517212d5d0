"""Berth beside kube-scheduler, both as shipped, on a real API server. `make bench NAME=peers` runs it.

- Both schedulers run as processes with default settings, except that kube-scheduler has no client rate limit and a
  longer Lease. They share the cores with the API server and etcd, and start from the same copy of etcd's data.
- Pods outside gangs have 5,000 Nodes, gangs 1,000 and preemption 200, unless the case says otherwise.
- The binding of one Pod of higher priority starts the clock. The rate counts until the last binding, and the CPU until
  the last `Scheduled` Event. The start-up case counts from the start of the process to the first plain Pod's binding.
- Berth sends every Event, and kube-scheduler drops some under load, which saves it CPU.
- Each figure is the median of three rounds. The extender's cases count the CPU and memory of both processes.
- Members of gangs have the labels and owners that their controllers give them, and their cluster runs CoreDNS, a
  DaemonSet and a service with anti-affinity.
"""
