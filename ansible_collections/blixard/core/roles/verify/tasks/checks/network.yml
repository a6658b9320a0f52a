---
- name: Create a temporary VXLAN network
  blixard.core.blixard_network:
    name: "{{ blixard_verify_run }}"
    mtu: "{{ blixard_verify_mtu }}"
  when: blixard_verify_step.temporary

- name: Create a guest of the tenant
  ansible.builtin.include_tasks: ../create_guest.yml
  when: blixard_verify_step.tenant | length > 0

- name: Connect the guest
  ansible.builtin.import_tasks: ../connect.yml

- name: Configure the guest's interface
  blixard.core.blixard_vm_exec:
    name: "{{ blixard_verify_guest }}"
    argv: >-
      {{ blixard_verify_in_guest + (['request_lease', blixard_verify_mac] if blixard_verify_step.host_only else
         ['set_address', blixard_verify_mac, blixard_verify_host.guest_address, blixard_verify_mtu | string]) }}

- name: Ping the guests on the other hosts
  blixard.core.blixard_vm_exec:
    name: "{{ blixard_verify_guest }}"
    argv: "{{ blixard_verify_in_guest + ['ping_peers', blixard_verify_mtu | string] + blixard_verify_peers }}"
    exec_timeout: 120
  vars:
    blixard_verify_peers: >-
      {{ blixard_verify_step.hosts | reject('eq', inventory_hostname)
         | map('extract', blixard_verify_plan.hosts, 'guest_address') }}
  register: blixard_verify_pings
  when: not blixard_verify_step.host_only and not blixard_verify_step.tagged_only | default(false)

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      replies: "{{ dict(blixard_verify_pings.stdout_lines | default([]) | map('split')) }}"
