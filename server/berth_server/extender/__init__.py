"""The HTTP extender: the transport through which kube-scheduler calls Berth."""
