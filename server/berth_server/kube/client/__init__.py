"""The HTTP connection to an API server: credentials, TLS, proxies and errors."""
