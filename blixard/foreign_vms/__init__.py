"""Reads VM descriptions from other hypervisors and converts them to a VM spec. No I/O.

In this package, a "machine" is a VM of another hypervisor, and a "description" is the file that
defines it. The supported formats are OVF (VMware, VirtualBox, oVirt), Proxmox VE configurations
and libvirt domain XML. Start with `blixard.foreign_vms.machine` (the data model) and
`blixard.foreign_vms.detect` (the entry point).

An import proceeds as follows:

1. `blixard.foreign_vms.detect.read` detects the format and calls the matching reader.
2. The reader returns a `Machine`, including a list of the settings that cannot be imported.
3. `blixard.foreign_vms.conversion.spec_for` builds the closest `VmSpec`.
4. `blixard.foreign_vms.conversion.differences` lists what will change for the guest.

`blixard.foreign_vms.upload`, `blixard.foreign_vms.tar_headers` and `blixard.foreign_vms.manifest`
handle the archives and checksums that come with a description.
"""
