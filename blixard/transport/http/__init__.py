"""The HTTP/JSON transport, over Unix sockets and HTTPS.

Start with `blixard.transport.http.handler`, which serves one request.
`blixard.transport.http.server` owns the listeners, and `blixard.transport.http.client` is the
client. Server streams use NDJSON, and bidirectional calls use a WebSocket.
"""
