"""Leads from the command line to a connection.

- `settings`: reads the configuration file and the environment.
- `flags`: checks the connection options, and builds the session.
- `target`: chooses between a server, files and the cluster of a kubeconfig.
- `session`: opens the client, and runs the calls.
- `scope`: says what must be listed without a server.
"""
