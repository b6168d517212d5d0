"""Reads the revisions that Helm has stored, and checks that Helm's dry run came from the same cluster."""

import gzip
import os
import zlib
from base64 import b64decode
from typing import Final
from urllib.parse import quote

import msgspec

from berth.application.helm import HelmRelease
from berth.application.values import JSON, mapping, sequence, text
from berth_server.app.wiring import StartError
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects.timestamps import micros

_ONLY_SECRETS: Final = "--helm supports only HELM_DRIVER=secret; with another driver, use helm template and --update"


async def last_revision(client: DryRunClient, release: HelmRelease, cluster: str) -> HelmRelease | None:
    """Return the revision from which Helm upgrades: the deployed one, or else the newest. None for an install.

    `cluster` names the cluster for messages. Raises StartError if its history is not the one that Helm saw, as when
    only Helm was given `--kube-context`.
    """
    # `release` is from Helm's dry run, so its version is the revision that Helm would create.
    is_install = release.version == 1
    if os.environ.get("HELM_DRIVER", "") not in ("", "secret", "secrets"):
        if is_install:
            return None
        raise StartError(_ONLY_SECRETS)
    path = f"/api/v1/namespaces/{quote(release.namespace, safe='')}/secrets"
    statuses = await _statuses(client, path, release.name)
    deployed = [version for version, status in statuses.items() if status == "deployed"]
    if is_install:
        if deployed:
            raise _another_cluster(release, cluster, "is installed already, but Helm's output is for an install")
        return None
    if not statuses:
        raise StartError(f"{_another_cluster(release, cluster, 'has no Secret')}. {_ONLY_SECRETS}")
    newest = max(statuses)
    if newest != release.version - 1:
        raise _another_cluster(release, cluster, f"is at revision {newest}, but Helm saw {release.version - 1}")
    secret_name = f"sh.helm.release.v1.{release.name}.v{max(deployed, default=newest)}"
    last = _revision_in(await client.get(f"{path}/{quote(secret_name, safe='')}"))
    # Staging and production are often at the same revision, but were not installed in the same microsecond.
    if micros(last.info.first_deployed) != micros(release.info.first_deployed):
        difference = f"was installed at {last.info.first_deployed}, but Helm's at {release.info.first_deployed}"
        raise _another_cluster(release, cluster, difference)
    if release.is_server_side and not last.is_server_side:
        raise StartError("a dry run cannot switch a release to server-side apply; leave out --server-side")
    return last


async def _statuses(client: DryRunClient, path: str, name: str) -> dict[int, str]:
    """Return the status of each revision. The labels have it, so the contents of the Secrets stay unread."""
    listed = await client.list_metadata(path, labelSelector=f"owner=helm,name={name}")
    all_labels = [mapping(secret, "metadata", "labels") for secret in sequence(listed, "items")]
    numbered = [labels for labels in all_labels if text(labels, "version").isdecimal()]
    return {int(labels["version"]): text(labels, "status") for labels in numbered}


def _another_cluster(release: HelmRelease, cluster: str, difference: str) -> StartError:
    fix = "give Berth the context of Helm with --context, and use a fresh dry run"
    return StartError(f"in {cluster}, release {release.namespace}/{release.name} {difference}; {fix}")


def _revision_in(secret: JSON) -> HelmRelease:
    """Decode the release in one of Helm's Secrets. It is gzipped JSON, in Helm's base64 inside the Secret's base64."""
    try:
        packed = b64decode(b64decode(text(secret, "data", "release")))
        return msgspec.json.decode(gzip.decompress(packed), type=HelmRelease)
    except (ValueError, OSError, EOFError, zlib.error, msgspec.DecodeError):
        name = f"{text(secret, 'metadata', 'namespace')}/{text(secret, 'metadata', 'name')}"
        raise StartError(f"Secret {name}: data.release is no readable Helm release; restore it from a backup") from None
