"""Distributes images peer to peer: each fetching node also serves the pieces that it already has.

Start reading at `blixard.images.swarm.engine.Swarm`, the entry point. The decisions are made
without I/O in `blixard.images.swarm.planner` (fetching side) and `blixard.images.swarm.offers`
(serving side). Blocking threads carry the decisions out.

A *piece* is a run of chunks that is transferred together, and a *link* is a connection to a peer. A
*neighbour* is a peer that this node fetches from, a *reader* is a peer that this node serves, and a
*holder* is a node that has the complete image.
"""
