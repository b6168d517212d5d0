"""The HTTP connection to an API server: credentials, TLS, proxies and errors.

Sending requests:

- `connection`: sends requests and watches, and checks the leadership before a write.
- `sessions`, `sockets`: the connection pools, the renewal of their credentials, and their TCP options.
- `retrying`: a connection that repeats reads as kubectl does, for commands that run without a Berth server.
- `exchange`: sends one write, at most once.
- `api_errors`: turns an error response into a `KubeError`.
- `outages`: turns a failure of the network into a `KubeError`.
- `library`: lets the typed calls of kubernetes-asyncio use the connection.

Finding the credentials, by the rules of kubectl:

- `credentials`: chooses their source, and loads them.
- `kubeconfig`, `service_account`: the two sources. `kubeconfig_format` has the fields of a file.
- `user_credentials`: chooses among the tokens, passwords and certificates of a user.
- `exec_plugin`: runs the command that prints a user's credentials.
- `oidc`, `oidc_issuer`: the `oidc` auth provider, which refreshes a token.
- `kubeconfig_writer`, `kubeconfig_text`: saves the refreshed token in the user's file.
- `gcp`: the `gcp` auth provider.
- `tls`, `proxies`: the SSL context, and the choice of a proxy.

Questions to the API server:

- `discovery`: whether a resource is served, and in which version.
- `readiness`: whether the API server is still starting.
- `about`: the identity, version and clock of the cluster.
"""
