"""The decisions of the HTTP extender, for Pods that kube-scheduler places."""
