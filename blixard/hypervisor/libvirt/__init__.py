"""Implements the hypervisor backend with libvirt and QEMU.

Start with `blixard.hypervisor.libvirt.backend`. Its asynchronous methods serialize the calls for
each domain and run the blocking libvirt functions of the other modules in threads. Calls that never
wait for a guest share `blixard.hypervisor.libvirt.connection.main`. Calls that can wait each get a
dedicated connection from `blixard.hypervisor.libvirt.connection.dedicated`.

Blixard identifies its domains by a metadata element called the mark
(`blixard.hypervisor.libvirt.xml.metadata`). A domain is *managed* if its mark names this backend's
owner.
"""
