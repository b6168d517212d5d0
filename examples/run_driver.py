"""A whole scheduler for Runs: pops each Run, and calls Filter, Score, Reserve and Bind for it.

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
    """Assign a popped Run to its best Runtime Pod, or have it wait."""
    run = key.item
    is_left_to_another = client.explain(run).reason == "WaitingForCaller"  # it has the label berth.dev/placed-by
    if is_left_to_another or not client.filter(run).diagnosis.feasible:
        leave_to_berth(client, key)
        return
    try:
        best = client.score(run).chosen  # or choose among .rows by your own policy
        reserved = client.reserve(run, best)
    except berth.BerthError:  # for example, the Run is cancelled, or the Pod has just filled up
        leave_to_berth(client, key)
        return
    client.bind(reserved, attempt_id=key.attempt_id)
    print(f"{run.run.namespace}/{run.run.name} -> {best.name}")


def leave_to_berth(client: berth.SyncClient, key: PoppedItem) -> None:
    """Call Plan, which records why the Run waits and what will wake it. If the Run fits after all, bind it."""
    plan = client.plan(key.item, attempt_id=key.attempt_id)
    if plan.HasField("reserved"):
        client.bind(plan, attempt_id=key.attempt_id)


def drive_once(client: berth.SyncClient, wait: float) -> bool:
    """Work on the next key of the queue. Return False if none came within `wait` seconds."""
    keys = client.pop(wait=wait)
    for key in keys:
        try:
            if key.item.HasField("run"):  # Pods and groups go back into the queue
                place(client, key)
        except berth.BerthError as error:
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
