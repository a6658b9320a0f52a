---
# Rebuild a cluster whose hosts have all lost their Raft logs, without a state backup:
#   ansible-playbook -i INVENTORY blixard.core.rebuild_cluster
# To see first what comes back and what is lost, run the playbook with --check.
# The playbook runs on the inventory group blixard. To list the variables:
#   ansible-doc -t role blixard.core.rebuild_cluster
- name: Rebuild the cluster
  hosts: blixard
  become: true
  gather_facts: false
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.rebuild_cluster
