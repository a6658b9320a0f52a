---
minor_changes:
  - The playbook and role ``blixard.core.verify`` test the hosts, networks, pools and backup stores of a cluster with
    temporary guests.
