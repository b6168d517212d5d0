"""Reads the revision from which Helm upgrades, and checks that Helm's dry run came from the same cluster.

Helm stores each revision of a release in a Secret. Helm and Berth are separate commands, so they may talk to different
clusters by mistake, as when only Helm was given `--kube-context`. The stored history then does not fit Helm's output.

Helm's first write is the Secret of the new revision, which `check_new_revision` checks.
"""

import gzip
import os
import zlib
from base64 import b64decode
from typing import Final
from urllib.parse import quote

import msgspec

from berth.application.helm import HelmRelease
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, mapping, sequence, text
from berth_server.inspection.gate.quotas import ObjectQuotas
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects.timestamps import micros

_ONLY_SECRETS: Final = "--helm supports only HELM_DRIVER=secret; with another driver, use helm template and --update"
_MAX_SECRET_BYTES: Final = 1024 * 1024
_SIZE_TOLERANCE: Final = 0.02
"""Go and Python compress the same release to slightly different sizes."""
_DEFAULT_HISTORY_MAX: Final = 10


class HistoryError(Exception):
    """The release's history is unreadable, or is not the one that Helm saw. The message is for the user."""


async def read_last_revision(client: DryRunClient, release: HelmRelease, cluster: str) -> HelmRelease | None:
    """Return the revision from which Helm upgrades: the deployed one, or else the newest. None for an install.

    `release` is the output of Helm's dry run, so its version is the revision that Helm would create. `cluster` names
    the cluster for messages. Raises HistoryError if the cluster's history is not the one that Helm saw.
    """
    if release.version == 1:
        await _check_not_installed(client, release, cluster)
        return None
    if not _helm_uses_secrets():
        raise HistoryError(_ONLY_SECRETS)

    statuses = await _list_statuses_by_version(client, release)
    _check_newest_version(statuses, release, cluster)

    secret_name = f"sh.helm.release.v1.{release.name}.v{_version_to_upgrade_from(statuses)}"
    secret = await client.get(f"{_secrets_path(release)}/{quote(secret_name, safe='')}")
    last = _decode_revision(secret)

    _check_same_installation(last, release, cluster)
    if release.is_server_side and not last.is_server_side:
        raise HistoryError("a dry run cannot switch a release to server-side apply; leave out --server-side")
    return last


async def check_new_revision(release: HelmRelease, quotas: ObjectQuotas) -> list[TriedObject]:
    """Return the Secret of the new revision if Helm may be unable to store it, and else nothing."""
    if not _helm_uses_secrets():
        return []
    metadata = {"name": f"sh.helm.release.v1.{release.name}.v{release.version}"}
    body = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata}
    size = f"the release takes about {release.stored_bytes // 1024} KiB, and a Secret holds at most 1 MiB"
    problem = f"{size}; list the chart's large files in .helmignore"
    if release.stored_bytes > _MAX_SECRET_BYTES * (1 + _SIZE_TOLERANCE):
        return [TriedObject(body, refusal=problem)]

    secret = await quotas.check_helm_secret(TriedObject(body), may_prune=release.version > _DEFAULT_HISTORY_MAX)
    if release.stored_bytes > _MAX_SECRET_BYTES * (1 - _SIZE_TOLERANCE):
        secret = secret.with_doubt(problem)
    return [secret] if secret.refusal or secret.doubt else []


def _helm_uses_secrets() -> bool:
    return os.environ.get("HELM_DRIVER", "") in ("", "secret", "secrets")


def _secrets_path(release: HelmRelease) -> str:
    return f"/api/v1/namespaces/{quote(release.namespace, safe='')}/secrets"


async def _list_statuses_by_version(client: DryRunClient, release: HelmRelease) -> dict[int, str]:
    """Return the status of each revision. The labels have it, so the contents of the Secrets stay unread."""
    secret_list = await client.list_metadata(_secrets_path(release), labelSelector=f"owner=helm,name={release.name}")
    statuses = {}
    for secret in sequence(secret_list, "items"):
        labels = mapping(secret, "metadata", "labels")
        version = text(labels, "version")
        if version.isdecimal():
            statuses[int(version)] = text(labels, "status")
    return statuses


def _version_to_upgrade_from(statuses: dict[int, str]) -> int:
    deployed_versions = [version for version, status in statuses.items() if status == "deployed"]
    if deployed_versions:
        return max(deployed_versions)
    return max(statuses)


async def _check_not_installed(client: DryRunClient, release: HelmRelease, cluster: str) -> None:
    if not _helm_uses_secrets():  # Berth cannot read the history, and an install needs nothing from it
        return
    statuses = await _list_statuses_by_version(client, release)
    if "deployed" in statuses.values():
        raise _wrong_cluster_error(release, cluster, "is installed already, but Helm's output is for an install")


def _check_newest_version(statuses: dict[int, str], release: HelmRelease, cluster: str) -> None:
    if not statuses:
        error = _wrong_cluster_error(release, cluster, "has no Secret")
        raise HistoryError(f"{error}. {_ONLY_SECRETS}")
    newest = max(statuses)
    seen_by_helm = release.version - 1
    if newest != seen_by_helm:
        raise _wrong_cluster_error(release, cluster, f"is at revision {newest}, but Helm saw {seen_by_helm}")


def _check_same_installation(last: HelmRelease, release: HelmRelease, cluster: str) -> None:
    """Staging and production are often at the same revision, but were not installed in the same microsecond."""
    if micros(last.info.first_deployed) != micros(release.info.first_deployed):
        difference = f"was installed at {last.info.first_deployed}, but Helm's at {release.info.first_deployed}"
        raise _wrong_cluster_error(release, cluster, difference)


def _wrong_cluster_error(release: HelmRelease, cluster: str, difference: str) -> HistoryError:
    fix = "give Berth the context of Helm with --context, and use a fresh dry run"
    return HistoryError(f"in {cluster}, release {release.namespace}/{release.name} {difference}; {fix}")


def _decode_revision(secret: JSON) -> HelmRelease:
    """Decode the release in one of Helm's Secrets. It is gzipped JSON, in Helm's base64 inside the Secret's base64."""
    try:
        packed = b64decode(b64decode(text(secret, "data", "release")))
        return msgspec.json.decode(gzip.decompress(packed), type=HelmRelease)
    except (ValueError, OSError, EOFError, zlib.error, msgspec.DecodeError):
        name = f"{text(secret, 'metadata', 'namespace')}/{text(secret, 'metadata', 'name')}"
        raise HistoryError(
            f"Secret {name}: data.release is no readable Helm release; restore it from a backup"
        ) from None
