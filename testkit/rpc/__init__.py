"""gRPC servers in the test's own process, and what tests need to call these servers."""
