---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - ansible_play_hosts_all | length == 1
      - blixard_import_host in hostvars
      - blixard_import_name is match('[a-z0-9][a-z0-9-]*$')
      - blixard_import_wait_for | blixard.core.as_list is subset(['auto', 'agent', 'address'])
    fail_msg: >-
      Give one node, a source host from the inventory, and a name of lowercase letters, digits and hyphens.
      blixard_import_wait_for can contain auto, agent and address.
    quiet: true

- name: Look for the new VM
  blixard.core.blixard_vm_info:
    name: "{{ blixard_import_name }}"
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_import_found

- name: Read what an earlier run has done on the source host
  ansible.builtin.command:
    argv: [sh, -c, 'if [ -e "$0" ]; then cat "$0"; fi', "{{ blixard_import_source_directory }}/state.json"]
  delegate_to: "{{ blixard_import_host }}"
  register: blixard_import_state
  changed_when: false
  check_mode: false

- name: Refuse a name that is in use
  ansible.builtin.fail:
    msg: The name {{ blixard_import_name }} belongs to another VM or import. Choose another blixard_import_name.
  when: >-
    (blixard_import_exists and blixard_import_phase not in ['locked', 'finished'])
    or (blixard_import_phase != 'prepared' and blixard_import_earlier.vm != blixard_import_vm | string)

# The VM may have been renamed, or may run in another cluster.
- name: Refuse to import a VM twice
  ansible.builtin.fail:
    msg: >-
      An earlier run has locked {{ blixard_import_vm }}, but this cluster has no VM {{ blixard_import_name }}.
      If no imported copy runs anywhere, run '{{ blixard_import_program | join(' ') }} unlock' on
      {{ blixard_import_host }}, which starts the source VM again. Then repeat the playbook.
  when: not blixard_import_exists and blixard_import_phase not in ['prepared', 'locking']

- name: Check the source VM, the connection and the cluster
  ansible.builtin.include_tasks: check.yml
  when: not blixard_import_exists

- name: Switch over
  ansible.builtin.include_tasks: switch.yml
  when: not blixard_import_exists and not ansible_check_mode

- name: Finish the import
  ansible.builtin.include_tasks: finish.yml
  when: blixard_import_wait_for_copy | bool and not ansible_check_mode
