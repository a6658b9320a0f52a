---
- name: Copy the CA certificates and a token from the relay hosts
  ansible.builtin.include_role:
    name: blixard.core.relay
    tasks_from: node
  when: blixard_copies_relay_files

- name: Write the files for a relay outside the inventory
  when: not blixard_copies_relay_files
  block:
    - name: Create the directory for the relay's files
      ansible.builtin.file:
        path: "{{ blixard_relay_token_path | dirname }}"
        state: directory
        mode: "0755"

    - name: Write the relay's CA certificate
      ansible.builtin.copy:
        dest: "{{ blixard_relay_ca_path }}"
        content: "{{ blixard_relay_ca | trim }}\n"
        mode: "0644"
      when: blixard_relay_ca | length > 0

    - name: Write the relay token
      ansible.builtin.copy:
        dest: "{{ blixard_relay_token_path }}"
        content: "{{ blixard_relay_token | trim }}\n"
        mode: "0600"
      no_log: true
      diff: false
      when: blixard_relay_token | length > 0
