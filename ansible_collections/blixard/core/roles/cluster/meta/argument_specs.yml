---
argument_specs:
  main:
    short_description: Make one cluster of hosts that run blixardd
    version_added: 0.4.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - The first host founds the cluster, and the others join it, each with an enrolment token that
        lets one host in. Who is a member already stays one.
      - Where some of the hosts are a cluster, the others join that one.
    options:
      blixard_member_role:
        description:
          - What the host is to be, so mostly a variable of a group.
          - A V(voter) decides with the others, a V(learner) has the whole log without a vote, an V(agent)
            runs VMs and follows the others.
          - Without it the first seven members vote, the others are agents, and a member stays what it is.
        type: str
        choices: ["", voter, learner, agent]
        default: ""
      blixard_group:
        description:
          - The inventory's group of all hosts of the cluster. A run that is limited to new hosts looks
            there for the cluster they belong to.
        type: str
        default: blixard
      blixard_api_port:
        description: The port of the members' HTTPS API, at which a host joins.
        type: int
        default: 8001
  remove:
    short_description: Empty a node and remove it from the cluster
    version_added: 0.9.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Moves all VMs of the node to other nodes, copies the images that only it has, and removes it.
        The play needs at least one other member of the cluster.
      - If a VM cannot move, or the node has a volume that no VM uses, the run fails and the node stays a member.
      - With C(blixard_consensus=etcd) its member leaves etcd too, its daemon is stopped, and its keys for etcd are
        deleted.
      - Nothing is uninstalled. Take the host out of the inventory afterwards.
    options:
      blixard_remove:
        description: The node's name in the cluster.
        type: str
        required: true
      blixard_data_lost:
        description:
          - The node is dead for good. The cluster forgets its VMs and volumes, and the images that only it had.
          - Refused while the node answers.
        type: bool
        default: false
