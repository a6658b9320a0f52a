"""Connects to a node's Unix socket through SSH, so that the node needs no open API port.

Start with `blixard.client.ssh.tunnel`.
"""
