"""Implements the mover, a helper process of blixardd that transfers images between nodes.

The mover is a separate process so that TLS and the hashing of gigabytes never delay the daemon's
Raft heartbeats. Start reading at `blixard.images.mover.client` for the daemon's side, and at
`blixard.images.mover.worker` for the process, which runs `blixard.images.swarm`.
"""
