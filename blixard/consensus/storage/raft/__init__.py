"""Stores a Raft member's identity, hard state, log entries and snapshots on disk.

Start with `blixard.consensus.storage.raft.store.RaftStore`. `blixard.consensus.storage.raft.layout`
lists the files, and `blixard.consensus.storage.raft.record` describes the log format.
"""
