"""Implements the hypervisor backend with libvirt and QEMU.

Start with `blixard.vm.libvirt.backend`. Its asynchronous methods serialize the calls for each
domain and run the blocking libvirt functions of the other modules in threads. Calls that never wait
for a guest share `blixard.vm.libvirt.connection`. Calls that can wait each get a dedicated
connection from `blixard.vm.libvirt.apart`.

Blixard identifies its domains by a metadata element called the mark (`blixard.vm.libvirt.mark`). A
domain is *managed* if its mark names this backend's owner.
"""
