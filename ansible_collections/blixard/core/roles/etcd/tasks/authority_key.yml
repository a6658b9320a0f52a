---
# Both are hidden, and with pipelining the key is in no file on its way.
- name: Read the authority's key
  ansible.builtin.slurp:
    src: "{{ blixard_etcd_files }}/ca.key"
  vars:
    ansible_pipelining: true
  delegate_to: "{{ blixard_etcd_keeper.host }}"
  run_once: true
  register: blixard_etcd_key
  no_log: true

- name: Keep it
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", take-key]
    stdin: "{{ blixard_etcd_key.content | b64decode | trim }}"
  vars:
    ansible_pipelining: true
  changed_when: true
  no_log: true

- name: Forget it
  ansible.builtin.set_fact:
    blixard_etcd_key: {}
  run_once: true
