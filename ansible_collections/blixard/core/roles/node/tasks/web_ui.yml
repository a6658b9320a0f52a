---
# The daemon reads these files again when they change, so they cause no restart.
- name: Create the directory for the web UI's files
  ansible.builtin.file:
    path: "{{ blixard_web_ui_dir }}"
    state: directory
    mode: "0755"

- name: Write the certificate for browsers and the files for single sign-on
  ansible.builtin.copy:
    dest: "{{ blixard_web_ui_dir }}/{{ item }}"
    content: "{{ blixard_web_ui_files[item].content | trim }}\n"
    mode: "{{ blixard_web_ui_files[item].mode }}"
  loop: "{{ blixard_web_ui_file_names }}"
  diff: false
  no_log: true
