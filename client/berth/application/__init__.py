"""Reads what `kubectl apply` takes, and turns it into the steps of a simulation. It needs PyYAML, and calls no server.

app = application.read("deploy/", namespace="shop")
answer = client.simulate(*app.steps(), objects=app.objects)
"""

from berth.application.model import Application, InputError, Workload
from berth.application.reader import of_manifests, read

__all__ = ["Application", "InputError", "Workload", "of_manifests", "read"]
