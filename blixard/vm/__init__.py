"""Defines the hypervisor interface that a node uses to run guests, and implements it.

Start with `blixard.vm.backend`, which has the `Backend` protocol and its value types.
`blixard.vm.libvirt` implements the protocol with libvirt and QEMU, and `blixard.vm.fake` simulates
a hypervisor. `blixard.vm.qga` talks to the QEMU guest agent. The other modules hold further parts
of the protocol, and helpers for disks, files and networks.

For example, `define(domain)` on the libvirt backend takes these steps:

1. `blixard.vm.check` validates the values.
2. `blixard.vm.serial` waits for earlier calls on the same domain.
3. `blixard.vm.storage` creates the directory, the qcow2 overlay and the cloud-init seed.
4. `blixard.vm.libvirt.domain_xml` builds the XML, and `blixard.vm.libvirt.domains` defines it.
5. libvirt's lifecycle event reaches `events()`, and the caller reads the state with `observe()`.
"""
