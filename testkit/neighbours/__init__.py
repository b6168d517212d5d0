"""The real Kueue and Karpenter, beside Berth or kube-scheduler on a test API server."""
