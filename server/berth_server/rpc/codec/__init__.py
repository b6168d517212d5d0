"""Converts protobuf requests to `api` requests (`decode`), and `api` results to protobuf responses (`encode`)."""
