---
# If the cleanup fails, the service keeps running, and tries again at the time limit.
- name: Remove the test guests, their backups, the image and the working directory
  ansible.builtin.command:
    argv: "{{ ['sh', '-ec', blixard_verify_script, 'sh'] + blixard_verify_cleanup }}"
  vars:
    blixard_verify_script: |
      "$@"
      systemctl stop 'blixard-verify*.service'
      rm -rf {{ blixard_verify_directory | quote }}
  changed_when: true
