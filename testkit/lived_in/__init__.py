"""A seeded cluster of any size whose objects are as large and as varied as those of a cluster in use.

For example, this starts a harness on 100 Nodes, on which the Pods of a database wait:

    world = LivedIn(100)
    database = world.workload(kind="StatefulSet", replicas=3)
    harness = await stage(*world.objects, *database.pending())
"""
