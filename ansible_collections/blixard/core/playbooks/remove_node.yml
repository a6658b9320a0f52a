---
# Migrate a node's VMs and images to other nodes, and remove the node from the cluster:
#   ansible-playbook -i INVENTORY blixard.core.remove_node -e blixard_remove=node3
# For a node that is permanently lost, add -e blixard_data_lost=true. The playbook runs on the
# inventory group blixard. To list the variables:
#   ansible-doc -t role -e remove blixard.core.cluster
- name: Remove a node from the cluster
  hosts: blixard
  become: true
  gather_facts: false # the role gathers them, and tolerates dead hosts
  strategy: linear
  tasks:
    - name: Remove the node
      ansible.builtin.import_role:
        name: blixard.core.cluster
        tasks_from: remove
