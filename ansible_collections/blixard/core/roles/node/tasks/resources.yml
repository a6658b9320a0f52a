---
# module_defaults passes each entry to the module as it is, so the module validates the options.
- name: Create the networks and pools
  run_once: true
  environment: "{{ blixard_settings | blixard.core.host_environment }}"
  block:
    - name: Create the networks
      blixard.core.blixard_network:
        name: "{{ item.name }}"
      module_defaults:
        blixard.core.blixard_network: "{{ item }}"
      loop: "{{ blixard_networks | blixard.core.as_list('dict') }}"
      loop_control:
        label: "{{ item.name }}"

    # Ansible prints the items of a loop, and a pool's entry can contain a key.
    - name: Create the storage pools
      blixard.core.blixard_pool:
        name: "{{ item }}"
      module_defaults:
        blixard.core.blixard_pool: "{{ (blixard_pools | blixard.core.as_list('dict'))[blixard_pool_index] }}"
      loop: "{{ blixard_pools | blixard.core.as_list('dict') | map(attribute='name') | list }}"
      loop_control:
        index_var: blixard_pool_index

- name: Initialize the backup stores
  ansible.builtin.include_tasks: backup_stores.yml
  when: blixard_host_stores | length > 0
