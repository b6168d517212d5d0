"""The decisions of the HTTP extender, which kube-scheduler calls for the Pods that it places.

kube-scheduler does not know what Berth has reserved or is keeping, and would give that capacity to its own Pods. With
the extender, it asks Berth about each Node, and lets Berth send the bind. The extender also offers Berth's custom
plugins to those Pods. The HTTP listener is in `berth_server.extender`.

- `service`: the four verbs filter, prioritize, preempt and bind. Start here.
- `checks`: rejects and scores Nodes, with the guard and the custom plugins.
- `guard`: finds the Nodes on which a Pod would take what Berth keeps.
- `binding`: checks a Node once more, reserves it and binds the Pod.
- `waker`: makes kube-scheduler retry a rejected Pod when a kept place has ended.
"""
