---
- name: Form a cluster from hosts that already run blixardd
  hosts: blixard
  gather_subset: [min]
  roles:
    - blixard.core.cluster
