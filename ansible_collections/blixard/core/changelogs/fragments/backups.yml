---
minor_changes:
  - The playbook ``blixard.core.backup`` backs up the VMs that have no recent backup, and ``blixard.core.restore``
    makes a VM of a backup.
