---
# Install another version of Blixard. The daemons restart one at a time, and the leader restarts
# last. Guests keep running and are not migrated:
#   ansible-playbook -i INVENTORY blixard.core.rolling_upgrade -e blixard_deb=blixard_VERSION_amd64.deb
# To install a wheel, set blixard_wheel instead.
# A cluster from before 0.19.0 is refused. Upgrade it to 0.19.0 first, or add
# -e blixard_joint_upgrade=true to stop and upgrade all its daemons together.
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
    - name: Choose between a rolling and a joint upgrade
      ansible.builtin.include_role:
        name: blixard.core.node
        tasks_from: upgrade_begin.yml

    - name: Run the preflight checks
      ansible.builtin.include_role:
        name: blixard.core.rolling_migration
        tasks_from: check_cluster.yml
      when: not blixard_upgrades_jointly

    - name: Group the hosts by their turn
      ansible.builtin.group_by:
        key: >-
          blixard_{{ 'together' if blixard_upgrades_jointly
                     else 'leads' if blixard_rolling_contact.leads else 'follows' }}
      changed_when: false

# Some of the following groups are missing in each run, which would cause a warning.
- name: Upgrade all nodes together
  hosts: "{{ groups.blixard_together | default('!all', true) }}"
  become: true
  gather_subset: [min]
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.node

- name: Upgrade the followers
  hosts: "{{ groups.blixard_follows | default('!all', true) }}"
  become: true
  gather_subset: [min]
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.node

- name: Upgrade the leader
  hosts: "{{ groups.blixard_leads | default('!all', true) }}"
  become: true
  gather_subset: [min]
  strategy: linear
  any_errors_fatal: true
  roles:
    - blixard.core.node

- name: Upgrade the relays
  hosts: "{{ groups.blixard_relay | default('!all', true) }}"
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
  strategy: linear
  tasks:
    - name: Verify the node
      when: not (ansible_check_mode and blixard_upgrades_jointly) # the old daemons may be stopped
      block:
        - name: Wait until the node has caught up with the cluster
          blixard.core.blixard_node_info:
            name: "{{ blixard_survey.node if blixard_upgrades_jointly else blixard_rolling_contact.node }}"
            include_witness: true
            wait: true
            wait_timeout: 600
          environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
          register: blixard_now

        - name: Show the node's version
          ansible.builtin.debug:
            msg: "{{ blixard_now.nodes[0].version }}"

        - name: Finish a joint upgrade
          ansible.builtin.include_role:
            name: blixard.core.node
            tasks_from: joint_finish.yml
          when: blixard_has_joint_record
