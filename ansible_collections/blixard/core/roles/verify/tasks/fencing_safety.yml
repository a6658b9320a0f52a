---
- name: List the node's VMs
  blixard.core.blixard_vm_info:
    node: "{{ blixard_verify_host.node }}"
  register: blixard_verify_vms

- name: List the guests that run in libvirt
  ansible.builtin.command: virsh --connect qemu:///system list --uuid
  register: blixard_verify_domains
  changed_when: false

- name: Simulate the loss of the host
  blixard.core.blixard_ha_info:
    without: "{{ blixard_verify_host.node }}"
  register: blixard_verify_ha

- name: Refuse a reset that would affect more than the test guests
  ansible.builtin.fail:
    msg: "the host was not reset: {{ blixard_verify_obstacles | join('; ') }}"
  when: blixard_verify_obstacles | length > 0
  vars:
    blixard_verify_obstacles: >-
      {{ blixard_verify_host | blixard.core.verify_fencing_obstacles(
           run=blixard_verify_run, vms=blixard_verify_vms.vms, domains=blixard_verify_domains.stdout.split(),
           ha=blixard_verify_ha,
           controller_boot_id=lookup('ansible.builtin.file', '/proc/sys/kernel/random/boot_id', errors='ignore')) }}
