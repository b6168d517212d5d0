"""Models of the workload controllers of Kubernetes 1.38: which Pods they create and delete, and what they wait for.

`census.Census.model` builds one from the state. A model places nothing and changes no state. Each rule names the
function of kubernetes/kubernetes that it follows. Most are below `pkg/controller`.
"""
