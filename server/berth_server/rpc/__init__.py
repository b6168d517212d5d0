"""The gRPC layer: decodes requests, calls the service and encodes results. Protobuf messages stay in this package.

Starting the server:

- `server`: builds the gRPC server, reports its health, and drains it.
- `listeners`: opens the ports and unix sockets.
- `tls`: loads and reloads the certificates.

What every call passes through:

- `middleware`: wraps each handler with the steps below, and with metrics and tracing.
- `handlers`: rebuilds gRPC's handlers, so that the middleware gets the requests as bytes.
- `callers`: reads the caller's certificate and token.
- `method_rights`: the rights that each RPC needs, and which RPCs are reads.
- `admission`: limits the calls in progress, under load and at shutdown.
- `read_throttle`: keeps reads from delaying other calls and the renewal of the Lease.
- `intake`: the pauses between reads, in which gRPC hands over new calls.
- `read_line`: the order of the waiting reads.
- `deadlines`: gives each call a deadline.
- `forwarding`: passes calls from a standby to the leader.
- `response_writer`: writes the responses of a stream.
- `errors`: turns an error into a gRPC status.

The RPCs:

- `servicers`: one class for each gRPC service.
- `stream`: the Drive RPC, which carries many calls on one stream.
- `reflection`: describes the services to tools such as grpcurl.
- `codec`: converts between protobuf messages and the requests and results of `api`.

`remote` is the client's side: it lets a driver in another process call a server.
"""
