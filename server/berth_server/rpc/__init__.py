"""The gRPC layer: decodes requests, calls the service and encodes results. Protobuf messages stay in this package.

Starting the server:

- `server`: builds the gRPC server, reports its health, and drains it.
- `listeners`: opens the ports and unix sockets.
- `tls`: loads and reloads the certificates.
- `reflection`: describes the services to tools such as grpcurl.

What every call passes through:

- `guard`: wraps each handler with the steps below, and with metrics and tracing.
- `callers`: reads the caller's certificate and token.
- `method_rights`: the rights that each RPC needs, and which RPCs are reads.
- `admission`: limits the number of concurrent calls.
- `read_throttle`: keeps reads from delaying binds and the renewal of the Lease.
- `deadlines`: gives each call a deadline.
- `forwarding`: passes calls from a standby to the leader.
- `errors`: turns an error into a gRPC status.

The RPCs:

- `placement_servicer`, `group_servicer`, `queue_servicer`, `inspection_servicer`: one for each gRPC service.
- `stream`: the Drive RPC, which carries many calls on one stream.
- `codec`: converts between protobuf messages and the requests and results of `api`.

`remote` is the client's side: it lets a driver in another process call a server.
"""
