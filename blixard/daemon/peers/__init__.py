"""Connections to the other nodes, and this node's certificate. Start with `connections`."""
