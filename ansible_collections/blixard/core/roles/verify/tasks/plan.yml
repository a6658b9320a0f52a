---
- name: Read the node's settings
  ansible.builtin.command:
    argv: "{{ blixard_verify_probe + ['describe'] }}"
  register: blixard_verify_description
  changed_when: false
  check_mode: false

- name: Plan for all hosts
  run_once: true
  block:
    - name: List the nodes
      blixard.core.blixard_node_info:
        include_witness: true
      register: blixard_verify_nodes

    - name: List the networks
      blixard.core.blixard_network_info:
      register: blixard_verify_networks

    - name: List the pools
      blixard.core.blixard_pool_info:
      register: blixard_verify_pools

    - name: Make the plan
      ansible.builtin.set_fact:
        blixard_verify_run: "blixard-verify-{{ '%08x' | format(4294967296 | random) }}"
        blixard_verify_seen: {}
        blixard_verify_plan: >-
          {{ dict(ansible_play_hosts | zip(blixard_verify_descriptions)) | blixard.core.verify_plan(
               nodes=blixard_verify_nodes.nodes, networks=blixard_verify_networks.networks,
               pools=blixard_verify_pools.pools, skip=blixard_verify_skip | blixard.core.as_list,
               fence_host=blixard_verify_fence_host,
               own_image=blixard_verify_own_image) }}
      vars:
        blixard_verify_descriptions: >-
          {{ ansible_play_hosts | map('extract', hostvars, ['blixard_verify_description', 'stdout'])
             | map('from_json') }}

    - name: Show the plan
      ansible.builtin.debug:
        msg: "{{ blixard_verify_plan.steps | map(attribute='id') | join(', ') }}"
