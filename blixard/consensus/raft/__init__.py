"""Implements the embedded Raft engine, which connects the Raft core to disk and network.

Start with `blixard.consensus.raft.engine`, the public interface, and then read
`blixard.consensus.raft.driver`, the asyncio task that runs the core. Transports implement the
interfaces in `blixard.consensus.raft.ports`.
"""
