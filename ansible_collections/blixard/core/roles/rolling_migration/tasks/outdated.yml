---
- name: Find the guests that run in an outdated QEMU
  ansible.builtin.script:
    cmd: outdated_guests.sh {{ blixard_qemu_runtime_directory | quote }}
  register: blixard_old_processes
  changed_when: false
  check_mode: false

# The drains of other hosts may have brought VMs here.
- name: List the VMs that are on this node now
  blixard.core.blixard_vm_info:
    node: "{{ blixard_member }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_present
  when: blixard_old_processes.stdout_lines | length > 0
