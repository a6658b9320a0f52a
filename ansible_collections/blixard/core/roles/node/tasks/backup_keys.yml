---
# The daemon reads a key file for each job, so a changed file causes no restart. The role removes
# no key file, because a key can be the last way to read a store.
- name: Create the directory for the keys of the backup stores
  ansible.builtin.file:
    path: "{{ blixard_backup_key_dir }}"
    state: directory
    mode: "0700"

- name: Write the keys of the backup stores
  ansible.builtin.copy:
    dest: "{{ blixard_backup_key_files[item] }}"
    content: "{{ blixard_backup_keys[item] | trim }}\n"
    mode: "0600"
    backup: true
  loop: "{{ blixard_backup_keys | list }}"
  diff: false
  no_log: true
