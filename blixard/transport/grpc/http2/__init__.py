"""The server side of HTTP/2 as gRPC needs it, built on the h2 library. Does no I/O.

Start with `blixard.transport.grpc.http2.session`.
"""
