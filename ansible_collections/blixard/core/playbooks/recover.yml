---
# Recover from the loss of Raft logs, system disks, pool drives or hosts:
#   ansible-playbook -i INVENTORY blixard.core.recover -e blixard_deb=blixard_VERSION_amd64.deb
# The playbook examines the hosts, shows its plan, and acts after a confirmation. With --check, it only
# shows the plan. It runs on the inventory group blixard. To list the variables:
#   ansible-doc -t role blixard.core.recover
- name: Examine the hosts, and confirm the plan
  hosts: blixard
  become: true
  gather_facts: false # the role gathers them, and tolerates unreachable hosts
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.recover

# The role creates the following groups only after the confirmation. A missing group would cause a warning.
- name: Configure the networks of the reinstalled hosts
  hosts: "{{ groups.blixard_recovery_install | default('!all', true) }}"
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Configure the host's network
      ansible.builtin.include_role:
        name: blixard.core.host_network
      when: blixard_host_network | default([]) | blixard.core.as_list('dict') is truthy

- name: Install Blixard on the reinstalled hosts
  hosts: "{{ groups.blixard_recovery_install | default('!all', true) }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Set the host up
      ansible.builtin.include_role:
        name: blixard.core.node

- name: Carry out the plan
  hosts: "{{ groups.blixard_recovery_hosts | default('!all', true) }}"
  become: true
  gather_facts: false
  strategy: linear
  any_errors_fatal: true
  tasks:
    - name: Recover the cluster and its VMs
      ansible.builtin.include_role:
        name: blixard.core.recover
        tasks_from: apply
