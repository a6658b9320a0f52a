---
minor_changes:
  - node and relay roles - open the ports in ufw if it is enabled, or with ``blixard_firewall=ufw``.
  - node role - ask libvirt for QEMU's group, and restart ``virtqemud`` on a host that runs it instead of ``libvirtd``.
