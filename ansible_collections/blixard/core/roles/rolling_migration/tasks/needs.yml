---
- name: List the running guests
  ansible.builtin.command:
    argv: "{{ blixard_guests_command | blixard.core.as_list('command') }}"
  register: blixard_guests
  changed_when: false
  failed_when: false
  check_mode: false
  when: blixard_has_guests

- name: List the VMs of this node
  blixard.core.blixard_vm_info:
    node: "{{ blixard_member }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_vms

# A VM that is migrating to this host is still recorded on its source node.
- name: Check whether the unknown guests are VMs of other nodes
  ansible.builtin.include_tasks: arriving.yml
  when: blixard_foreign | length > 0

- name: Check whether Ansible runs on this host
  ansible.builtin.command:
    argv: [cat, /proc/sys/kernel/random/boot_id]
  register: blixard_boot
  changed_when: false
  check_mode: false

- name: Check for package upgrades
  ansible.builtin.include_tasks: packages.yml
  when: blixard_upgrade != 'never' and blixard_upgrade_tasks | length == 0 and not blixard_changes_release

- name: Check whether the host can be upgraded to Debian 13
  ansible.builtin.include_tasks: release_check.yml
  when: blixard_changes_release and not blixard_release_unfinished

- name: Check whether guests run in an outdated QEMU
  ansible.builtin.include_tasks: outdated.yml
  when: blixard_migrate_outdated | bool and blixard_has_guests and blixard_vms.vms | length > 0

- name: Check whether the host needs a reboot
  ansible.builtin.include_tasks: why.yml

- name: Plan the drain
  ansible.builtin.include_tasks: plan.yml
  when:
    - blixard_record | length > 0 and blixard_has_guests
    - blixard_why | length > 0 or blixard_to_upgrade or blixard_in_old_qemu | length > 0
