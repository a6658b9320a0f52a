---
- name: Require a relay host
  ansible.builtin.assert:
    that: blixard_relay_hosts | blixard.core.as_list | length > 0
    fail_msg: Put the relay hosts into the inventory group blixard_relay, or list them in blixard_relay_hosts.
    quiet: true

- name: Read the relays' CA certificates
  ansible.builtin.slurp:
    src: "{{ blixard_relay_directory }}/ca.pem"
  delegate_to: "{{ item }}"
  loop: "{{ blixard_relay_hosts | blixard.core.as_list }}"
  register: blixard_relay_cas
  ignore_unreachable: true
  ignore_errors: "{{ ansible_check_mode }}" # the relay may not be set up yet
  any_errors_fatal: false # Otherwise an unreachable host ends the play, even if it is ignored.

- name: Read the relays' tokens
  ansible.builtin.slurp:
    src: "{{ blixard_relay_directory }}/tokens"
  delegate_to: "{{ item }}"
  loop: "{{ blixard_relay_hosts | blixard.core.as_list }}"
  register: blixard_relay_token_files
  no_log: true
  ignore_errors: "{{ ansible_check_mode }}"
  ignore_unreachable: true
  any_errors_fatal: false
  when: blixard_relay_cas is reachable

# A relay host that is down must not block changes to the nodes that already have their files.
- name: Keep the node's files while a relay host is unreachable
  ansible.builtin.stat:
    path: "{{ blixard_relay_node_directory }}/token"
    get_checksum: false
  register: blixard_relay_kept
  when: blixard_relay_unreachable

- name: Require the relay hosts for a node that has no files yet
  ansible.builtin.fail:
    msg: >-
      A relay host is unreachable, so its CA certificate and token cannot be copied. Start the host,
      or leave it out of blixard_relay_hosts.
  when: blixard_relay_unreachable and not blixard_relay_kept.stat.exists

- name: Write the files
  when: not blixard_relay_unreachable and blixard_relay_cas is not failed and blixard_relay_token_files is not failed
  vars:
    blixard_relay_token_lists: >-
      {{ blixard_relay_token_files.results | map(attribute='content') | map('b64decode')
         | map('regex_findall', '(?m)^[ \t]*([^\s#]\S*)') }}
    # The first token of the first relay that all relays list.
    blixard_relay_common_token: >-
      {%- set common = [] -%}
      {%- for token in blixard_relay_token_lists | first
          if blixard_relay_token_lists | reject('contains', token) | length == 0 -%}
      {%- set _ = common.append(token) -%}
      {%- endfor -%}
      {{ common | first | default('') }}
  block:
    - name: Require a token that all relays accept
      ansible.builtin.assert:
        that: blixard_relay_common_token | length > 0
        fail_msg: The relays have no token in common. Set the same blixard_relay_tokens for all relays.
        quiet: true

    - name: Create the directory
      ansible.builtin.file:
        path: "{{ blixard_relay_node_directory }}"
        state: directory
        mode: "0755"

    - name: Write the CA certificates
      ansible.builtin.copy:
        dest: "{{ blixard_relay_node_directory }}/ca.pem"
        content: "{{ blixard_relay_cas.results | map(attribute='content') | map('b64decode') | join }}"
        mode: "0644"

    - name: Write the token
      ansible.builtin.copy:
        dest: "{{ blixard_relay_node_directory }}/token"
        content: "{{ blixard_relay_common_token }}\n"
        mode: "0600"
      no_log: true
      diff: false
