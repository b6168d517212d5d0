# Values for Berth as the sidecar of your controller: a reader that answers over a unix socket and never writes.
#
#   helm install planner charts/berth --values examples/helm/reader-sidecar.yaml
role: reader
replicaCount: 1
tls: {mode: disabled}
socket: {enabled: true}
# The reader looks up the leader's address in the scheduler's Lease.
leaderElection: {leaseNamespace: berth}
extraContainers:
  # In place of your controller: prints where a Run would go.
  - name: controller
    image: berth-server:0.13.0
    command:
      - python
      - -c
      - |
        import asyncio, signal, sys
        import berth

        RUN = {"apiVersion": "kruntimes.io/v1alpha1", "kind": "Run", "metadata": {"name": "next"}, "spec": {"runtime": "python", "mode": {"task": {}}}}

        async def main():
            async with berth.Client("unix:///run/berth/berth.sock") as client:
                while True:
                    try:
                        print(await client.score(berth.manifest(RUN), any_replica=True))
                    except berth.BerthError as error:  # the reader may still be starting
                        print(error)
                    await asyncio.sleep(5)

        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        asyncio.run(main())
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    volumeMounts:
      - {name: socket, mountPath: /run/berth}
