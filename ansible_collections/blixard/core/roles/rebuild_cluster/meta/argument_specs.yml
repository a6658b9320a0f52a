---
argument_specs:
  main:
    short_description: Rebuild a cluster that has lost all Raft logs, without a state backup
    version_added: 0.18.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Creates the cluster on the former voter that has the newest records, and joins the other hosts in
        their former roles. Each host gives back its VMs, volumes and snapshots.
      - Check mode shows what comes back and what is lost.
    options:
      blixard_rebuild_absent_nodes:
        description: >-
          The former members that are not part of the run. Naming them confirms that their daemons are stopped.
        type: list
        elements: str
        default: []
      blixard_api_port:
        description: The port of the HTTPS API, through which the hosts join.
        type: int
        default: 8001
