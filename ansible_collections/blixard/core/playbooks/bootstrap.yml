---
# Form a cluster from hosts that have SSH and Python. Run the playbook again to apply changes or to
# add hosts:
#   ansible-playbook -i INVENTORY blixard.core.bootstrap -e blixard_deb=blixard_VERSION_amd64.deb
# To install a wheel, set blixard_wheel instead.
# Nothing is built on the controller. The playbook runs on the inventory group blixard, and on the
# optional group blixard_relay. To list the variables:
#   ansible-doc -t role blixard.core.node blixard.core.cluster blixard.core.relay blixard.core.host_network
- name: Check the feature level of an existing cluster
  hosts: blixard
  become: true
  gather_facts: false
  tasks:
    - name: Check that the cluster is new enough for this version
      ansible.builtin.include_role:
        name: blixard.core.node
        tasks_from: level_check.yml

- name: Configure the hosts' networks
  ansible.builtin.import_playbook: host_network.yml

- name: Set up the relays for nodes behind NAT
  hosts: "{{ groups.blixard_relay | default('!all', true) }}" # a missing group would cause a warning
  become: true
  gather_subset: [min]
  roles:
    - blixard.core.relay

- name: Form a cluster from the hosts
  hosts: blixard
  become: true
  gather_subset: [min]
  roles:
    - blixard.core.node
    - blixard.core.cluster
  tasks:
    - name: Create the networks, storage pools and backup stores
      ansible.builtin.include_role:
        name: blixard.core.node
        tasks_from: resources
      when: blixard_seen.rc == 0 # in check mode, a new host has no daemon
