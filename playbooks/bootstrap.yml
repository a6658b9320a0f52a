---
# Form a cluster from hosts that have SSH and Python. Run the playbook again to apply changes or to
# add hosts:
#   ansible-playbook -i INVENTORY playbooks/bootstrap.yml
# The playbook runs on the inventory group blixard, and on the optional group blixard_relay. To list
# the variables:
#   ansible-doc -t role blixard.core.node blixard.core.cluster blixard.core.relay blixard.core.host_network
- name: Build the wheel
  hosts: "{{ ['blixard'] + groups.blixard_relay | default([]) }}"
  gather_facts: false
  vars:
    needs_wheel: >-
      {{ ansible_play_hosts | map('extract', hostvars) | map(attribute='blixard_deb', default='') is not all }}
  tasks:
    - name: Build Blixard from this checkout
      ansible.builtin.command:
        argv: ["{{ ansible_playbook_python }}", "{{ playbook_dir }}/../scripts/build-wheel"]
      delegate_to: localhost
      run_once: true
      become: false
      register: built
      changed_when: false
      check_mode: false
      when: needs_wheel | bool

    - name: Use the wheel on all hosts
      ansible.builtin.set_fact:
        blixard_wheel: "{{ built.stdout }}"
      run_once: true
      when: needs_wheel | bool

- name: Set up the hosts
  ansible.builtin.import_playbook: blixard.core.bootstrap
