"""Reads VM descriptions from other hypervisors and converts them to a VM spec. Pure.

In this package, a "machine" is a foreign VM. The supported formats are OVF (VMware, VirtualBox),
Proxmox VE configurations and libvirt domain XML. Start with `blixard.machines.machine` (the data
model) and `blixard.machines.reading` (the entry point).

An import proceeds as follows:

1. `blixard.machines.reading.read` detects the format and calls the matching reader.
2. The reader returns a `Machine`, including a list of the settings that cannot be imported.
3. `blixard.machines.fitting.spec_for` builds the closest `VmSpec`.
4. `blixard.machines.fitting.differences` lists what will change for the guest.

`blixard.machines.upload`, `blixard.machines.tar_headers` and `blixard.machines.manifest` handle the
archives and checksums that come with a description.
"""
