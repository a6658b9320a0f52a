---
# Configure the bridges, bonds and VLANs in blixard_host_network, on one host at a time:
#   ansible-playbook -i INVENTORY blixard.core.host_network --check --diff
#   ansible-playbook -i INVENTORY blixard.core.host_network
# The playbook runs on the inventory group blixard, and skips hosts without that variable. To list the variables:
#   ansible-doc -t role blixard.core.host_network
- name: Check the networks of all hosts
  hosts: blixard
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Compare the host's network with the inventory
      ansible.builtin.include_role:
        name: blixard.core.host_network
        tasks_from: plan
      when: blixard_host_network | default([]) | blixard.core.as_list('dict') is truthy

- name: Configure the network of one host at a time
  hosts: blixard
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Configure the host's network
      ansible.builtin.include_role:
        name: blixard.core.host_network
      when: blixard_host_network_plan.change | default({}) is truthy
