---
- name: Create the VM
  blixard.core.blixard_vm_adopt:
    domain: "{{ blixard_import_name }}"
    name: "{{ blixard_import_name }}"
    networks: "{{ blixard_import_networks | blixard.core.as_list or omit }}"
    pool: "{{ blixard_import_pool or omit }}"
    tenant: "{{ blixard_import_tenant or omit }}"
    live: true
    start: true
    wait: false
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_import_created
  # Without a change, another VM has taken the name meanwhile.
  failed_when: blixard_import_created is failed or blixard_import_created is not changed
