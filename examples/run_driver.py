"""A whole scheduler: pops each Run or Pod, and calls Filter, Score, Reserve and Bind for it. It places gangs too.

The server keeps the queue, the backoffs and the reservations, so the driver has no state. To try it:
    berth-server serve --cluster examples/quickstart.yaml --driver off
    python examples/run_driver.py 127.0.0.1:50051    # in a Pod: in-cluster://NAMESPACE; README.md lists the rights
"""

import sys
import time
from contextlib import suppress

import berth
from berth.v1.queue_service_pb2 import PoppedItem


def place(client: berth.SyncClient, key: PoppedItem) -> None:
    """Assign a Run to its best Runtime Pod. If none fits, Filter has recorded why, and what will wake the Run."""
    if client.filter(key.item, attempt_id=key.attempt_id).diagnosis.feasible:
        scores = client.score(key.item)  # for a policy of your own, pass one of scores.rows to `reserve` as well
        reserved = client.reserve(scores, attempt_id=key.attempt_id)
        client.bind(reserved, attempt_id=key.attempt_id)
        item = reserved.reservation.item
        print(f"{item.namespace}/{item.name} -> {reserved.reservation.candidate.name}")


def place_group(client: berth.SyncClient, key: PoppedItem) -> None:
    """Assign the members of a gang, all or none."""
    root = key.pod_group if key.HasField("pod_group") else key.composite_pod_group
    group_of = berth.pod_group if key.HasField("pod_group") else berth.composite_pod_group
    group = group_of(root.name, namespace=root.namespace, uid=root.uid)
    if client.reserve_group(group, attempt_id=key.attempt_id).held:
        client.bind_group(group, attempt_id=key.attempt_id)


def drive_once(client: berth.SyncClient, wait: float) -> bool:
    """Work on the next key of the queue. Return False if none came within `wait` seconds."""
    keys = client.pop(wait=wait)
    for key in keys:
        try:
            if key.HasField("item"):
                place(client, key)
            else:
                place_group(client, key)
        except berth.BerthError as error:  # if the Pod has just filled up, the next Pop returns this Run again
            print(error, file=sys.stderr)
        client.done(key.attempt_id)
    return bool(keys)


if __name__ == "__main__":
    with berth.SyncClient(*sys.argv[1:]) as connection, suppress(KeyboardInterrupt):
        while True:
            try:
                drive_once(connection, wait=20)
            except berth.BerthError as failure:  # such as a change of leader; the server queues the Run again
                print(failure, file=sys.stderr)
                time.sleep(1)
