---
- name: Require the package or the wheel
  ansible.builtin.import_tasks: require_source.yml

- name: Install from the Debian package
  ansible.builtin.include_tasks: deb.yml
  when: blixard_deb | length > 0

- name: Install from the wheel
  ansible.builtin.include_tasks: wheel.yml
  when: not blixard_deb
