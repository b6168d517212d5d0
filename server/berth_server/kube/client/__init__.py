"""The HTTP connection to an API server: credentials, TLS, proxies and errors.

Sending requests:

- `connection`: the connection pools, the leadership check before a write, and the renewal of credentials.
- `exchange`: sends one write, at most once.
- `api_errors`: turns an error response into a `KubeError`.
- `outages`: turns a failure of the network into a `KubeError`.
- `library`: lets the typed calls of kubernetes-asyncio use the connection.

Finding the credentials, by the rules of kubectl:

- `credentials`: chooses their source, and loads them.
- `kubeconfig`, `service_account`: the two sources.
- `exec_plugin`: runs the command that prints a user's credentials.
- `oidc`, `oidc_issuer`, `kubeconfig_writer`: the `oidc` auth provider, which refreshes a token and saves it.
- `gcp`: the `gcp` auth provider.
- `tls`, `proxies`: the SSL context, and the choice of a proxy.

Questions to the API server:

- `discovery`: whether a resource is served, and in which version.
- `readiness`: whether the API server is still starting.
- `about`: the identity, version and clock of the cluster.
"""
