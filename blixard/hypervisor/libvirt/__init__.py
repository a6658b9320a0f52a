"""Implements the hypervisor backend with libvirt and QEMU.

Start with `blixard.hypervisor.libvirt.backend`, which builds the backend from these parts and shows
which part implements each method:

- `client` holds the connections to libvirtd and one lock per domain. Calls that never wait for a
  guest share `connection.main`. Calls that can wait each get a connection from
  `connection.dedicated`.
- `monitor` observes the domains and produces the change events.
- The `*_calls` modules, `snapshots.calls`, `checkpoints.calls`, `migration.outgoing` and
  `migration.incoming` validate their arguments, take the domain's lock, and run the blocking
  libvirt functions of the other modules in threads.

For example, `start` is `PowerCalls.start`. That method takes the lock, interrupts any backup that
has the disk files open, and runs `domain.lifecycle.start` on a dedicated connection. libvirt then
reports the start, and `DomainMonitor` yields an event.

Blixard identifies its domains by a metadata element called the *mark* (`xml.metadata`). The mark
includes an *owner*, a string that identifies the backend that defined the domain. A domain is
*managed* if that owner is this backend's.
"""
