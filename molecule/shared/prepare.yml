---
- name: Make one cluster of hosts that have blixardd
  hosts: blixard
  gather_subset: [min]
  roles:
    - blixard.core.cluster
