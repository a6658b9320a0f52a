"""Replicates the cluster state by agreeing on an ordered, durable log of commands.

Start with `blixard.consensus.ports`, which defines the `Consensus` and `StateMachine` interfaces.

- `blixard.consensus.raft`: the embedded Raft engine (the default).
- `blixard.consensus.core`: the Raft algorithm as a pure state machine, without I/O.
- `blixard.consensus.storage`: the write-ahead log and snapshot files.
- `blixard.consensus.agent`: agent nodes, which replicate the state without being Raft members.
- `blixard.consensus.etcd`: an alternative engine that stores the log in etcd.

A write on the Raft engine takes these steps:

1. `RaftEngine.propose` queues the encoded command in `Proposals`.
2. On the leader, `Driver` passes the command to the core. Other nodes forward it to the leader.
3. `Driver` writes the new entry to disk and sends it to the other members.
4. When a quorum has stored the entry, the core reports it as committed.
5. `Applier` calls `StateMachine.apply` on every node. `propose` returns the result of that call
   on the proposing node.
"""
