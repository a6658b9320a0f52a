"""Defines the hypervisor interface that a node uses to run guests, and implements it.

Start with `contract.backend`, which has the `Backend` protocol and its value types. `libvirt`
implements the protocol with libvirt and QEMU, and `fake` simulates a hypervisor. `qga` talks to the
QEMU guest agent. `storage` has the drivers for the disks in directories and in Ceph. `disks`,
`host` and `networks` hold the helpers that the backends share.

For example, `define(domain)` on the libvirt backend takes these steps:

1. `host.check` validates the values.
2. `host.keyed_queue` waits for earlier calls on the same domain.
3. `host.domain_dir` creates the directory, the qcow2 overlay and the cloud-init seed ISO.
4. `libvirt.xml.domain` builds the XML, and `libvirt.domain.lifecycle` defines the domain.
5. libvirt's lifecycle event reaches `events()`, and the caller reads the state with `observe()`.
"""
