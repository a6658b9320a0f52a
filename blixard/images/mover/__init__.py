"""Implements the mover, the sidecar that transfers images between nodes, and its daemon side.

The mover is a separate process so that TLS and the hashing of gigabytes never delay a heartbeat.
Start reading at `blixard.images.mover.client` for the daemon's side, and at
`blixard.images.mover.worker` for the process, which runs `blixard.images.swarm`.
"""
