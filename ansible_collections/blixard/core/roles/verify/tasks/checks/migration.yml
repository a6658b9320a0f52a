---
- name: Create the guest that migrates
  ansible.builtin.import_tasks: ../create_guest.yml

# The main guests are still on the network that was checked last. If that network is broken, the guest migrates
# without an interface, so that one fault does not hide another.
- name: Open a TCP connection from the host's main guest
  when:
    - blixard_verify_replies | length == blixard_verify_step.route | length - 1
    - "'none' not in blixard_verify_replies.values()"
  vars:
    blixard_verify_replies: "{{ blixard_verify_seen[blixard_verify_network.id].replies | default({}) }}"
  block:
    - name: Connect the guest
      ansible.builtin.import_tasks: ../connect.yml

    - name: Start an echo server
      blixard.core.blixard_vm_exec:
        name: "{{ blixard_verify_guest }}"
        argv: >-
          {{ blixard_verify_in_guest
             + ['serve_echo', blixard_verify_mac, blixard_verify_step.guest_address, blixard_verify_mtu | string] }}

    - name: Connect to the echo server
      blixard.core.blixard_vm_exec:
        name: "{{ blixard_verify_main_guest }}"
        argv: "{{ blixard_verify_in_guest + ['open_connection', blixard_verify_step.guest_address] }}"
        exec_timeout: 120
      register: blixard_verify_opened

- name: Migrate the guest around all hosts
  ansible.builtin.include_tasks: ../migrate.yml
  loop: "{{ blixard_verify_step.route }}"
  loop_control:
    loop_var: blixard_verify_target
    index_var: blixard_verify_index

- name: Read the migrated disk
  ansible.builtin.import_tasks: ../read_data.yml

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      hops: "{{ blixard_verify_hops }}"
      connection: "{{ blixard_verify_opened is not skipped }}"
      written: "{{ blixard_verify_written.stdout }}"
      read: "{{ blixard_verify_read.stdout | default('') }}"
