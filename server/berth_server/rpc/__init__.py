"""The gRPC layer: decodes requests, calls the service and encodes results. Protobuf messages stay in this package.

Starting the server:

- `server`: builds the gRPC server, reports its health, and drains it.
- `listeners`: opens the ports and unix sockets.
- `tls`: loads and reloads the certificates.
- `server_name`: chooses the name by which replicas verify each other's certificate.
- `reflection`: describes the services to tools such as grpcurl.

What every call passes through:

- `middleware`: wraps each handler with the steps below, and with metrics and tracing.
- `handlers`: rebuilds gRPC's handlers, so that requests arrive as bytes and are decoded late.
- `callers`: reads the caller's certificate and token.
- `method_rights`: the rights that each RPC needs, and which RPCs are reads.
- `admission`: limits the number of concurrent calls.
- `expensive_calls`: runs each caller's expensive calls one after another.
- `read_throttle`: keeps reads from delaying binds and the renewal of the Lease.
- `deadlines`: gives each call a deadline.
- `long_lived_calls`: ends streams and waiting calls at shutdown.
- `forwarding`: passes calls from a standby to the leader, over a `leader_channel`.
- `response_writer`: writes the responses of a stream.
- `call_status`: records how a call has ended, and sends its error.
- `errors`: turns an error into a gRPC status.

The RPCs:

- `placement_servicer`, `group_servicer`, `queue_servicer`, `inspection_servicer`: one for each gRPC service.
- `stream`: the Drive RPC, which carries many calls on one stream.
- `codec`: converts between protobuf messages and the requests and results of `api`.

`remote` is the client's side: it lets a driver in another process call a server.
"""
