---
- name: Exercise blixard_pool_info
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Look for a pool that does not exist
      blixard.core.blixard_pool_info:
        name: "never-{{ nonce }}"
      register: found

    - name: Nothing was found
      ansible.builtin.assert:
        that:
          - found is not changed
          - found.pools == []
