"""Implements a consensus engine that stores the log in an external etcd.

Every node watches the log in etcd and applies it locally. One elected node, the appender, writes to
the log, and the other nodes offer their commands to the appender through etcd.

Start with `blixard.consensus.etcd.engine` and `blixard.consensus.etcd.member`.
`blixard.consensus.etcd.layout` lists the keys.
"""
