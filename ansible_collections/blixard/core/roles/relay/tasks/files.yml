---
# With the setgid bit, new files belong to the relay's group.
- name: Create the relay's directory
  ansible.builtin.file:
    path: "{{ blixard_relay_directory }}"
    state: directory
    group: "{{ blixard_relay_group }}"
    mode: "2750"

- name: Create the certificate and the tokens
  ansible.builtin.command:
    argv: >-
      {{ [blixard_relay_home ~ '/bin/blixard', 'relay', 'init', '--output=json',
          '--directory=' ~ blixard_relay_directory]
         + blixard_relay_names | blixard.core.as_list | map('regex_replace', '^', '--name=') }}
  register: blixard_relay_init
  changed_when: blixard_relay_init.rc == 0 and (blixard_relay_init.stdout | from_json).written | length > 0

- name: Write the tokens
  ansible.builtin.copy:
    dest: "{{ blixard_relay_directory }}/tokens"
    content: |
      {% for token in blixard_relay_tokens | blixard.core.as_list %}
      {{ token }}
      {% endfor %}
    group: "{{ blixard_relay_group }}"
    mode: "0640"
  no_log: true
  diff: false
  when: blixard_relay_tokens | blixard.core.as_list | length > 0

- name: Write the peer IDs
  ansible.builtin.copy:
    dest: "{{ blixard_relay_directory }}/peers"
    content: |
      # Written by the Ansible role blixard.core.relay.
      {% for peer_id in blixard_relay_peer_ids | blixard.core.as_list %}
      {{ peer_id }}
      {% endfor %}
    mode: "0644"

- name: Validate and write the configuration
  ansible.builtin.template:
    src: relay.toml.j2
    dest: "{{ blixard_relay_directory }}/relay.toml"
    mode: "0644"
    validate: "{{ blixard_relay_home }}/bin/blixard relay run --check --config %s"

# A running relay would ignore an invalid list, and fail at its next start.
- name: Validate the tokens and the peer IDs
  ansible.builtin.command:
    argv:
      - "{{ blixard_relay_home }}/bin/blixard"
      - relay
      - run
      - --check
      - --config={{ blixard_relay_directory }}/relay.toml
  changed_when: false
