---
# Give the hosts another version of Blixard. Their daemons start anew one after another, the one that leads
# last; guests run on, and nobody moves:
#   ansible-playbook -i INVENTORY blixard.core.rolling_upgrade -e blixard_wheel=blixard-0.10.0-py3-none-any.whl
# It ends where a host fails. Start it again then, with this wheel or the old one: it does what is left to do.
# The hosts are those of the inventory's group blixard; what its variables can say:
#   ansible-doc -t role blixard.core.node
- name: Look whether all is well
  hosts: blixard
  become: true
  gather_facts: false
  strategy: linear
  any_errors_fatal: true
  tasks:
    - name: Check it before a host is touched
      ansible.builtin.include_role:
        name: blixard.core.rolling_migration
        tasks_from: well.yml

    - name: Tell the one that leads from the others
      ansible.builtin.group_by:
        key: blixard_{{ 'leads' if blixard_leads else 'follows' }}
      changed_when: false

- name: Upgrade those that follow
  hosts: blixard_follows
  become: true
  gather_subset: [min]
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.node

- name: Upgrade the one that leads
  hosts: blixard_leads
  become: true
  gather_subset: [min]
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.node

- name: See what they run now
  hosts: blixard
  become: true
  gather_facts: false
  tasks:
    - name: Wait until the host has what the cluster decided meanwhile
      blixard.core.blixard_node_info:
        name: "{{ blixard_work.node }}"
        wait: true
        wait_timeout: 600
      register: blixard_now

    - name: Say which version it runs
      ansible.builtin.debug:
        msg: "{{ blixard_now.nodes[0].version }}"
