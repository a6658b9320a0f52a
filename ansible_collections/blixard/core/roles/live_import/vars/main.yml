---
blixard_import_source_directory: /var/lib/blixard-import/{{ blixard_import_name }}
blixard_import_program: [python3, "{{ blixard_import_source_directory }}"]
blixard_import_node_directory: "{{ blixard_import_data_directory }}/import-sources/{{ blixard_import_name }}"
blixard_import_data_directory: "{{ (blixard_settings | default({})).node.data_dir | default('/var/lib/blixard') }}"

blixard_import_login:
  HostName: "{{ blixard_import_address or hostvars[blixard_import_host].ansible_host | default(blixard_import_host) }}"
  Port: "{{ blixard_import_port | int or hostvars[blixard_import_host].ansible_port | default(22) }}"
  User: "{{ blixard_import_user or hostvars[blixard_import_host].ansible_user | default('root') }}"

# What an earlier run has left.
blixard_import_earlier: "{{ blixard_import_state.stdout | default('{}', true) | from_json }}"
blixard_import_phase: "{{ blixard_import_earlier.phase | default('prepared') }}"
blixard_import_exists: "{{ blixard_import_found.vms | length > 0 }}"

blixard_import_conditions: >-
  {{ (['running'] + blixard_import_wait_for | blixard.core.as_list | reject('eq', 'auto') | list
      + (['agent', 'address']
         if 'auto' in blixard_import_wait_for | blixard.core.as_list
         and (blixard_import_locked.stdout | from_json).has_address else []))
     | unique | list }}
