"""The table of single faults: every call of a hold's life meets every fault, on a virtual clock.

The SDK, the middleware, authorization, the service and the driver are real. Only gRPC and the SDK's thread are not.

Each case must end bound or with the true cause, and leave no reservation and no turn. A new call or a new transient
reason is covered by itself. Add a new way to use a hold to `lives`.
"""
