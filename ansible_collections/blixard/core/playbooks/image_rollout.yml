---
# Bring a version of an image to the nodes that are to start VMs from it, before they do:
#   ansible-playbook blixard.core.image_rollout -e image_name=debian -e image_version=13.2 -e image_path=debian.qcow2
# Nodes fetch it from each other; only what older versions do not have already moves. Run it again at any
# time: it says what has changed, and waits for copies that are still on their way.
- name: Roll out an image
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    image_version: "1"
    image_nodes: [all] # names, or labels as zone=b
    image_keep: 0 # the newest so many versions stay, and those that VMs use; 0: all of them
  tasks:
    - name: Bring the image to the nodes
      blixard.core.blixard_image:
        name: "{{ image_name }}"
        version: "{{ image_version }}"
        path: "{{ image_path | default(omit) }}"
        url: "{{ image_url | default(omit) }}"
        sha256: "{{ image_sha256 | default(omit) }}"
        prefetched: "{{ image_nodes }}"
      register: rollout

    - name: Say who sent it
      ansible.builtin.debug:
        msg:
          sent by nodes that had it: "{{ rollout.transferred.origin }}"
          given on by others: "{{ rollout.transferred.peers }}"
      when: not ansible_check_mode

    - name: Look for older versions
      blixard.core.blixard_image_info:
        name: "{{ image_name }}"
      register: known
      when: image_keep | int > 0

    - name: Delete those that no VM uses
      blixard.core.blixard_image:
        name: "{{ item.name }}"
        version: "{{ item.version }}"
        state: absent
      loop: >-
        {{ (known.images | sort(attribute='created_at_ms', reverse=true))[image_keep | int :]
        | rejectattr('used_by') | rejectattr('version', 'eq', image_version | string) }}
      loop_control:
        label: "{{ item.name }}:{{ item.version }}"
      when: image_keep | int > 0
