---
# Make a cluster of hosts that have ssh and Python. Run it again after a change, or to add hosts:
#   ansible-playbook -i INVENTORY blixard.core.bootstrap -e blixard_wheel=blixard-VERSION-py3-none-any.whl
# It builds nothing on the controller. The hosts are those of the inventory's group blixard. Variables:
#   ansible-doc -t role blixard.core.node blixard.core.cluster
- name: Make a cluster of the hosts
  hosts: blixard
  become: true
  gather_subset: [min]
  roles:
    - blixard.core.node
    - blixard.core.cluster
