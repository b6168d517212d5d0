"""The table of single faults: every call of a hold's life meets every fault, on a virtual clock.

The SDK, the middleware, authorization, the service and the driver are real. Only gRPC and the SDK's thread are not.
"""
