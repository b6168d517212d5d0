"""Creates users who may only list some resources, for tests of what the CLI does with few rights."""

import secrets

import yaml

RBAC = "/apis/rbac.authorization.k8s.io/v1"


def grant(cluster, subject, resources, namespace=""):
    kind, where = ("Role", f"{RBAC}/namespaces/{namespace}") if namespace else ("ClusterRole", RBAC)
    metadata = {"name": f"list-{secrets.token_hex(4)}"}
    rule = {"apiGroups": ["*"], "resources": resources, "verbs": ["list"]}
    cluster.call("POST", f"{where}/{kind.lower()}s", {"metadata": metadata, "rules": [rule]})
    binding = {"metadata": metadata, "roleRef": {"kind": kind, **metadata}, "subjects": [subject]}
    cluster.call("POST", f"{where}/{kind.lower()}bindings", binding)
    attributes = {"verb": "list", "resource": resources[0], "namespace": namespace}
    name = subject["name"] if subject["kind"] == "User" else f"system:serviceaccount:shop:{subject['name']}"
    review = ("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews")
    body = {"spec": {"user": name, "resourceAttributes": attributes}}
    cluster.apiserver.wait_until(lambda: cluster.call(*review, body)["status"]["allowed"])


def kubeconfig_of(cluster, everywhere=(), in_shop=()):
    """Return the kubeconfig of a new user who may only list these resources. Its namespace is shop."""
    name, accounts = f"u-{secrets.token_hex(4)}", "/api/v1/namespaces/shop/serviceaccounts"
    cluster.call("POST", accounts, {"metadata": {"name": name}})
    for resources, namespace in ((everywhere, ""), (in_shop, "shop")):
        if resources:
            grant(cluster, {"kind": "ServiceAccount", "namespace": "shop", "name": name}, resources, namespace)
    path = cluster.kubeconfig()
    content = yaml.safe_load(path.read_text())
    content["users"][0]["user"] = {"token": cluster.call("POST", f"{accounts}/{name}/token", {})["status"]["token"]}
    content["contexts"][0]["context"]["namespace"] = "shop"
    path.write_text(yaml.safe_dump(content))
    return str(path)
