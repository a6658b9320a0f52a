---
# Install another version of Blixard. The daemons restart one at a time, and the leader restarts
# last. Guests keep running and are not migrated:
#   ansible-playbook -i INVENTORY blixard.core.rolling_upgrade -e blixard_deb=blixard_VERSION_amd64.deb
# To install a wheel, set blixard_wheel instead.
# The run stops if a host fails. Run the playbook again, with the new or the old version, to process
# the remaining hosts. The playbook runs on the inventory group blixard, and on the optional group
# blixard_relay. To list the variables:
#   ansible-doc -t role blixard.core.node
- name: Check the health of the cluster
  hosts: blixard
  become: true
  gather_facts: false
  strategy: linear
  any_errors_fatal: true
  tasks:
    - name: Run the preflight checks
      ansible.builtin.include_role:
        name: blixard.core.rolling_migration
        tasks_from: well.yml

    - name: Group the hosts into leader and followers
      ansible.builtin.group_by:
        key: blixard_{{ 'leads' if blixard_leads else 'follows' }}
      changed_when: false

- name: Upgrade the followers
  hosts: blixard_follows
  become: true
  gather_subset: [min]
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.node

- name: Upgrade the leader
  hosts: blixard_leads
  become: true
  gather_subset: [min]
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.node

- name: Upgrade the relays
  hosts: "{{ groups.blixard_relay | default('!all', true) }}" # a missing group would cause a warning
  become: true
  gather_subset: [min]
  serial: 1
  any_errors_fatal: true
  roles:
    - blixard.core.relay

- name: Verify the upgrade
  hosts: blixard
  become: true
  gather_facts: false
  tasks:
    - name: Wait until the node has caught up with the cluster
      blixard.core.blixard_node_info:
        name: "{{ blixard_work.node }}"
        include_witness: true
        wait: true
        wait_timeout: 600
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
      register: blixard_now

    - name: Show the node's version
      ansible.builtin.debug:
        msg: "{{ blixard_now.nodes[0].version }}"
