"""The transports that carry API calls and node-to-node traffic: HTTP, gRPC and QUIC.

A transport's server decodes a call, passes it to the dispatcher (the service layer) and encodes the
reply. A transport's client implements `blixard.transport.endpoint.Endpoint`. Start with that
interface and with `blixard.transport.calls`, the rules that all servers share. Raft, image
transfers and replication do not use calls. They use peer streams, which are long-lived streams of
frames between two nodes (`blixard.transport.peer_streams`). `blixard.transport.strategy` chooses
between gRPC and QUIC for traffic to another node.

A unary call over HTTP takes these steps:

1. `blixard.transport.http.client.HttpClient` posts the request as JSON.
2. `blixard.transport.acceptor.Acceptor` accepts the connection and limits the rate of TLS
   handshakes.
3. `blixard.transport.http.handler.Handler` authenticates the caller, looks up the method and
   decodes the request into a `Call`.
4. `blixard.transport.calls.run_unary` runs the dispatcher within the call's deadline.
5. The handler sends the reply as JSON. An error gets its status from `blixard.transport.status`,
   and the client raises it again as the same `BlixardError`.
"""
