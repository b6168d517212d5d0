"""Connects the gate to a real cluster, for `berth simulate --helm`."""

from collections.abc import Callable, Sequence

from berth.application.helm import HelmRelease
from berth.application.helm_objects import TriedObject
from berth_server.api.ports import KubeError
from berth_server.app.embedded.kubernetes import USER_AGENT
from berth_server.app.errors import StartError
from berth_server.inspection.gate.history import HistoryError, check_new_revision, read_last_revision
from berth_server.inspection.gate.pods import PodChecks
from berth_server.inspection.gate.quotas import ObjectQuotas
from berth_server.inspection.gate.upgrade import HelmUpgrade
from berth_server.inspection.gate.waits import HelmWaits
from berth_server.kube.client.connection import RetryingConnection
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.dry_run import DryRunClient


async def try_release(
    release: HelmRelease,
    kubeconfig: str,
    context: str,
    *,
    as_user: str,
    as_groups: Sequence[str],
    force: bool,
    connected: Callable[[str], None],
) -> list[TriedObject]:
    """Try all objects of a release in Helm's order, and then their Pods. Raises StartError and InputError.

    `connected` is called with the name of the cluster, such as "context staging".
    """
    source = Source(kubeconfig, context, like_kubectl=True, as_user=as_user, as_groups=tuple(as_groups))
    try:
        async with RetryingConnection(source, USER_AGENT, may_write=lambda _: False) as connection:
            cluster_name = f"context {connection.context}" if connection.context else "this Pod's cluster"
            connected(cluster_name)

            client = DryRunClient(connection, "helm")
            last_revision = await read_last_revision(client, release, cluster_name)
            tried_objects = await HelmUpgrade(client, release, last_revision, force=force).run()
            quotas = ObjectQuotas(client, release.namespace)
            helm_secret = await check_new_revision(release, quotas)
            counted_objects = await quotas.check(tried_objects)
            checked_objects = await PodChecks(client, counted_objects, release.namespace).run()
            return helm_secret + await HelmWaits(client, release, checked_objects).run()
    except (CredentialsError, HistoryError) as error:
        raise StartError(str(error)) from None
    except KubeError as error:
        raise StartError(f"cannot try release {release.name}: {error}; --helm needs the access that Helm has") from None
