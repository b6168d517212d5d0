"""The gRPC layer: decodes requests, calls the service and encodes results. Protobuf messages stay in this package."""
