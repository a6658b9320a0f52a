"""Builds the daemon, ``blixardd``, from its settings and runs its life cycle.

Start with `blixard.daemon.wiring` (startup order) and `blixard.daemon.node` (the components of a
node). Most other modules connect a component to its settings or to the other nodes.

A start proceeds as follows:

1. `blixard.daemon.main` loads the settings, installs signal handlers and calls `Daemon.start`.
2. The Unix sockets open first, so that callers can see what the node is waiting for.
3. `blixard.daemon.joining` completes a pending cluster change, or joins a cluster if configured.
4. `Node.recover` starts the consensus engine; the peer listener and the TLS listeners open.
5. `Node.pipeline` builds the request pipeline, and `Node.take_part` starts the cluster loops.
6. When the hypervisor is available, `Node.run` registers the node and starts the VM loops.

Stopping the daemon leaves guests running. The exception is a host shutdown, during which replicated
guests are shut down.
"""
