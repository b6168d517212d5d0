"""The Drive RPC, which multiplexes a driver's calls on one bidirectional stream."""
