"""Implements Raft as a pure state machine, without a clock, its own randomness or I/O.

Start with `blixard.consensus.core.node.RawNode`, the interface that a driver calls, and
`blixard.consensus.core.ready.Ready`, the work that the driver must carry out. Comments cite the
Raft paper (Ongaro and Ousterhout, 2014) and Ongaro's thesis (2014), from which the code was
written.
"""
