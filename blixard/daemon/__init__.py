"""Builds the daemon, ``blixardd``, from its settings and runs its life cycle.

Start with `blixard.daemon.wiring` (startup order), `blixard.daemon.node` (consensus log and state)
and `blixard.daemon.runtime` (the request pipeline and the control loops). Most other modules
connect a component to its settings or to the other nodes.

A start proceeds as follows:

1. `blixard.daemon.main` loads the settings, installs signal handlers and calls `Daemon.start`.
2. The Unix sockets open first, so that callers can see what the node is waiting for.
3. `blixard.daemon.joining` completes an interrupted switch to another cluster, or joins a cluster
   if configured.
4. `Node.open` starts the consensus engine, which has the node's identity in its files.
5. `PeerConnections` connects to the other nodes, and the TLS listeners open.
6. Once the cluster state is loaded, `NodeRuntime` builds the request pipeline and starts the
   cluster-wide control loops.
7. When the hypervisor is available, `NodeRuntime` registers the node and starts the VM loops.

Stopping the daemon leaves guests running. The exception is a host shutdown, during which the daemon
shuts down the guests whose disks are replicated to other nodes.
"""
