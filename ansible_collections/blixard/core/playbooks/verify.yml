---
# Test the hosts, networks, pools and backup stores of a cluster with small temporary guests:
#   ansible-playbook -i INVENTORY blixard.core.verify
# --check lists the planned checks. The playbook runs on the inventory group blixard. To list the variables:
#   ansible-doc -t role blixard.core.verify
- name: Verify the cluster
  hosts: blixard
  become: true
  gather_facts: false
  strategy: linear # the guests of all hosts take part in each network's check
  roles:
    - blixard.core.verify
