---
minor_changes:
  - node role - set up libvirt for live migration over QEMU's native TLS, which restarts libvirtd once, and open the TCP ports
    of ``migration.native_ports`` (7005 to 7020). The setting ``migration.data_path = "tunnel"`` prevents both.
  - blixard_vm_migrate - return ``operation.data_path``, which says whether the migration uses native TLS or the tunnel, and why.
