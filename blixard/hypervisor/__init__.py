"""Defines the hypervisor interface that a node uses to run guests, and implements it.

Start with `blixard.hypervisor.contract.backend`, which has the `Backend` protocol and its value
types. `blixard.hypervisor.libvirt` implements the protocol with libvirt and QEMU, and
`blixard.hypervisor.fake` simulates a hypervisor. `blixard.hypervisor.qga` talks to the QEMU guest
agent. The other modules hold further parts of the protocol, and helpers for disks, files and
networks.

For example, `define(domain)` on the libvirt backend takes these steps:

1. `blixard.hypervisor.host.check` validates the values.
2. `blixard.hypervisor.host.keyed_queue` waits for earlier calls on the same domain.
3. `blixard.hypervisor.host.domain_dir` creates the directory, the qcow2 overlay and the cloud-init
seed. 4. `blixard.hypervisor.libvirt.xml.domain` builds the XML, and
`blixard.hypervisor.libvirt.domain.lifecycle` defines it. 5. libvirt's lifecycle event reaches
`events()`, and the caller reads the state with `observe()`.
"""
