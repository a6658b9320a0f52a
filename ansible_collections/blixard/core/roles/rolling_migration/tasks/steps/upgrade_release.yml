---
- name: Create the directory for local facts
  ansible.builtin.file:
    path: /etc/ansible/facts.d
    state: directory
    mode: "0755"

# The host calls itself Debian 13 long before the upgrade is complete.
- name: Record that the release upgrade is unfinished
  ansible.builtin.copy:
    content: "true\n"
    dest: /etc/ansible/facts.d/blixard_release_upgrade.fact
    mode: "0644"

- name: Stop using the Python version that the upgrade replaces
  ansible.builtin.set_fact:
    ansible_python_interpreter: /usr/bin/python3 # noqa: var-naming[no-role-prefix]

- name: Upgrade to Debian 13
  ansible.builtin.script:
    cmd: release_upgrade.sh start
  register: blixard_step_result
  changed_when: true
  failed_when: false # the report shows the script's error
  timeout: "{{ blixard_task_timeout }}"
