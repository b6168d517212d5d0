"""Keeps the guard's certificate and token in its Secret, in its files and in its webhooks.

The chart cannot generate them: each `helm template` would give others, and the API server ignores a webhook that it
does not trust. Every replica does this, so each write is conditional.
"""

import asyncio
import re
import secrets
from base64 import b64decode, b64encode
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Final

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from berth_server.api.ports import ConflictError, KubeError
from berth_server.config.guard import GuardSettings
from berth_server.kube.client.connection import JSON_TYPE, STRATEGIC_PATCH, Connection, decode_json_response
from berth_server.kube.memory.edits import merge_patch
from berth_server.objects.followed import Api
from berth_server.observability.logging import Log

_SECRETS: Final = Api("Secret", plural="secrets")
_WEBHOOKS: Final = Api("Webhooks", "admissionregistration.k8s.io", "v1", "validatingwebhookconfigurations")
_FIX: Final = "Upgrade or sync the release, which creates the Secret, the webhooks and the rights to patch both."

Watch = Callable[[], Coroutine[None, None, None]]


class CredentialKeeper:
    """Writes only what it has just read from the Secret, or has stored there."""

    def __init__(self, connection: Connection, settings: GuardSettings, log: Log) -> None:
        self._connection = connection
        self._settings = settings
        self._log = log
        self._namespace = ""
        self._one_at_a_time = asyncio.Lock()

    async def start(self) -> list[Watch]:
        """Wait until the credentials are installed, and return the watches that keep them so."""
        await self._install()
        secret = partial(self._watch, _SECRETS.path(self._namespace), self._settings.secret)
        return [secret, partial(self._watch, _WEBHOOKS.path(), self._settings.webhook_configuration)]

    async def _watch(self, path: str, name: str) -> None:
        """A watch without a version begins with the object as it is, so no change is missed."""
        params = {"watch": "true", "fieldSelector": f"metadata.name={name}", "timeoutSeconds": "300"}
        while True:
            with suppress(KubeError):
                async with self._connection.stream(path, params=params, accept=JSON_TYPE, silence=330) as response:
                    async for _ in response.content.iter_any():
                        await self._install()
            await asyncio.sleep(1)

    async def _install(self) -> None:
        """Return once the Secret, the files and the webhooks agree. Each cause of a delay is logged once."""
        logged = ""
        async with self._one_at_a_time:
            while True:
                try:
                    return await self._reconcile()
                except (KubeError, OSError) as error:
                    if str(error) != logged and not isinstance(error, ConflictError):
                        logged = str(error)
                        self._log.warning("cannot install the guard's certificate and token", error=logged, fix=_FIX)
                await asyncio.sleep(1)

    async def _reconcile(self) -> None:
        # Read the webhooks first. Their patch then conflicts if another replica has written newer values meanwhile.
        path = _WEBHOOKS.path(name=self._settings.webhook_configuration)
        configuration = decode_json_response(await self._connection.request("GET", path))
        clients = {each["name"]: each["clientConfig"] for each in configuration.get("webhooks", ())}
        if not clients or not all("service" in each for each in clients.values()):
            raise KubeError("with --secret, the configuration must have webhooks, and each must call a Service")
        services = [each["service"] for each in clients.values()]
        self._namespace = services[0]["namespace"]

        data = await self._read_or_fill_secret({f"{each['name']}.{self._namespace}.svc" for each in services})
        files = self._settings.tls_cert_file, self._settings.tls_key_file, self._settings.token_file
        for file, key in zip(filter(None, files), ("tls.crt", "tls.key", "token"), strict=True):
            file.touch(mode=0o600)
            file.write_bytes(data[key])

        wanted = {"caBundle": b64encode(data["ca.crt"]).decode(), "service": {"path": f"/{data['token'].decode()}"}}
        if any(merge_patch(each, wanted) != each for each in clients.values()):
            webhooks = [{"name": name, "clientConfig": wanted} for name in clients]
            await self._patch(path, configuration, {"webhooks": webhooks})

    async def _read_or_fill_secret(self, hosts: set[str]) -> dict[str, bytes]:
        path = _SECRETS.path(self._namespace, self._settings.secret)
        secret = decode_json_response(await self._connection.request("GET", path))
        data = {key: b64decode(value or "") for key, value in secret.get("data", {}).items()}
        if not are_usable(data, hosts, datetime.now(UTC)):
            data = generate(hosts, datetime.now(UTC))
            await self._patch(path, secret, {"data": data})  # msgspec encodes bytes in base64
            self._log.info("generated a certificate and a token, because the Secret had no usable ones")
        return data

    async def _patch(self, path: str, read: dict[str, Any], changes: dict[str, Any]) -> None:
        """Raises ConflictError if the object has changed since it was `read`."""
        body = msgspec.json.encode({"metadata": {"resourceVersion": read["metadata"]["resourceVersion"]}} | changes)
        answer = await self._connection.request("PATCH", path, body=body, content_type=STRATEGIC_PATCH, fenced=False)
        decode_json_response(answer)


def are_usable(data: Mapping[str, bytes], hosts: set[str], now: datetime) -> bool:
    """Whether the data of a Secret is whole, and the API server will accept its certificate for another month."""
    try:
        certificate = x509.load_pem_x509_certificate(data["tls.crt"])
        authority = x509.load_pem_x509_certificate(data["ca.crt"])
        certificate.verify_directly_issued_by(authority)
        key = serialization.load_pem_private_key(data["tls.key"], password=None)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        is_own_authority = authority == certificate
        may_sign = is_own_authority or authority.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except (KeyError, ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.ExtensionNotFound):
        return False
    is_valid = may_sign and _is_valid_for_servers(certificate, now) and _is_valid_for_servers(authority, now)
    has_names = hosts <= set(names.get_values_for_type(x509.DNSName))
    has_token = bool(re.fullmatch(rb"[a-z0-9]{32,253}", data.get("token", b"")))
    return is_valid and has_names and has_token and key.public_key() == certificate.public_key()


def _is_valid_for_servers(certificate: x509.Certificate, now: datetime) -> bool:
    usages = (each.value for each in certificate.extensions if isinstance(each.value, x509.ExtendedKeyUsage))
    may_serve = all(x509.OID_SERVER_AUTH in usage for usage in usages)
    return may_serve and certificate.not_valid_before_utc <= now < certificate.not_valid_after_utc - timedelta(days=30)


def generate(hosts: set[str], now: datetime) -> dict[str, bytes]:
    """Return the data of a new Secret. The certificate is its own authority."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=berth-guard")
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(datetime.fromtimestamp(0, UTC))  # this Node's clock may be ahead
    builder = builder.not_valid_after(now + timedelta(days=3650))
    builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, sorted(hosts))), critical=False)
    pem = serialization.Encoding.PEM
    certificate = builder.sign(key, hashes.SHA256()).public_bytes(pem)
    key_text = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return {"ca.crt": certificate, "tls.crt": certificate, "tls.key": key_text, "token": secrets.token_hex(24).encode()}
