"""Creates ServiceAccounts, their tokens and their RBAC permissions on a real API server."""

import base64
import json
import time
from collections.abc import Iterable
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric import ec, utils
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from berth_server.objects.access import Right
from testkit.cluster.api import JSON, Api
from testkit.cluster.processes import Cluster

_RBAC: Final = "/apis/rbac.authorization.k8s.io/v1"
_ISSUER: Final = "https://kubernetes.default.svc"


async def add_account(api: Api, namespace: str, name: str, rights: Iterable[Right]) -> JSON:
    """Create a service account that has these rights; return it as stored."""
    path = f"/api/v1/namespaces/{namespace}/serviceaccounts"
    account = await api.send("POST", path, {"metadata": {"name": name}})
    for number, right in enumerate(rights):
        await grant(api, account, right, f"{name}-{number}")
    return account


async def grant(api: Api, account: JSON, right: Right, name: str) -> str:
    """Grant the account a namespaced or cluster-wide permission. Return the path of the binding."""
    metadata = account["metadata"]
    subject = {"kind": "ServiceAccount", "namespace": metadata["namespace"], "name": metadata["name"]}
    kind, where = ("Role", f"{_RBAC}/namespaces/{right.namespace}") if right.namespace else ("ClusterRole", _RBAC)
    name = f"{metadata['namespace']}-{name}"
    rule = {"apiGroups": [right.group], "resources": [right.resource], "verbs": [right.verb]}
    await api.send("POST", f"{where}/{kind.lower()}s", {"metadata": {"name": name}, "rules": [rule]})
    reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name}
    binding = {"metadata": {"name": name}, "roleRef": reference, "subjects": [subject]}
    await api.send("POST", f"{where}/{kind.lower()}bindings", binding)
    return f"{where}/{kind.lower()}bindings/{name}"


async def token_of(api: Api, account: JSON, audience: str) -> str:
    """Ask for a token, as kubelet does for a Pod."""
    metadata = account["metadata"]
    path = f"/api/v1/namespaces/{metadata['namespace']}/serviceaccounts/{metadata['name']}/token"
    token: str = (await api.send("POST", path, {"spec": {"audiences": [audience]}}))["status"]["token"]
    return token


def signed(cluster: Cluster, account: JSON, *, seconds: float) -> str:
    """Sign a token for Berth that expires in `seconds`, which may be negative.

    The API server does not issue tokens that are valid for less than ten minutes.
    """
    metadata, now = account["metadata"], time.time()
    bound = {"name": metadata["name"], "uid": metadata["uid"]}
    claims = {
        "iss": _ISSUER,
        "aud": ["berth"],
        "sub": f"system:serviceaccount:{metadata['namespace']}:{metadata['name']}",
        "iat": int(now - 3600),
        "nbf": int(now - 3600),
        "exp": int(now + seconds),
        "kubernetes.io": {"namespace": metadata["namespace"], "serviceaccount": bound},
    }
    key = load_pem_private_key((cluster.folder / "sa.key").read_bytes(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    text = f"{_part({'alg': 'ES256', 'typ': 'JWT'})}.{_part(claims)}"
    r, s = utils.decode_dss_signature(key.sign(text.encode(), ec.ECDSA(SHA256())))
    return f"{text}.{_encoded(r.to_bytes(32, 'big') + s.to_bytes(32, 'big'))}"


def _part(value: Any) -> str:
    return _encoded(json.dumps(value).encode())


def _encoded(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")
