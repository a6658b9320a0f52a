---
- name: Build the guest image from the distribution's packages
  when: blixard_verify_image | length == 0
  block:
    - name: Copy the sources of the image
      ansible.builtin.copy:
        src: image/
        dest: "{{ blixard_verify_directory }}/"
        mode: "0600"

    # Stale lists name packages that the mirror has removed. An unrelated broken source must not stop the build.
    - name: Build the image
      ansible.builtin.shell:
        cmd: (apt-get -qq update || true) && bash build.sh guest.qcow2
        chdir: "{{ blixard_verify_directory }}"
      changed_when: true

- name: Import the image
  blixard.core.blixard_image:
    name: "{{ blixard_verify_run }}"
    tenant: shared
    path: "{{ omit if blixard_verify_image else blixard_verify_directory ~ '/guest.qcow2' }}"
    controller_path: "{{ blixard_verify_image or omit }}"
    wait_timeout: "{{ blixard_verify_timeout }}"

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation: {}
