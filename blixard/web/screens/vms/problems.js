// Pure: the conditions of a VM that need an operator's attention.

/**
 * @typedef {object} Problem
 * @property {string} id the value of the filter `problem:`
 * @property {"danger" | "warn" | "info"} tone
 * @property {string} label a few words for a badge
 * @property {[string, string]} predicate the rest of a sentence about one VM, and about several VMs
 * @property {(vm: Schema<"VmSummary">) => boolean} affects
 * @property {(vm: Schema<"VmSummary">) => string} message the cluster's explanation, or empty
 * @property {boolean} [isState] the VM's state already shows the problem
 */

/**
 * In the order of severity.
 * @type {Problem[]}
 */
export const PROBLEMS = [
  {
    id: "failed",
    tone: "danger",
    label: "Failed",
    predicate: ["has failed", "have failed"],
    affects: (vm) => vm.state === "failed",
    message: (vm) => vm.message,
    isState: true,
  },
  {
    id: "disk",
    tone: "danger",
    label: "Disk damaged",
    predicate: ["has a damaged disk", "have damaged disks"],
    affects: (vm) => vm.disk_damage !== "",
    message: (vm) => vm.disk_damage,
  },
  {
    id: "failover",
    tone: "danger",
    label: "Failover waits",
    predicate: ["is waiting for a failover", "are waiting for a failover"],
    affects: (vm) => vm.ha?.state === "waiting",
    message: (vm) => vm.ha?.message ?? "",
  },
  {
    id: "unknown",
    tone: "warn",
    label: "State unknown",
    predicate: ["is in an unknown state", "are in an unknown state"],
    affects: (vm) => vm.state === "unknown",
    message: (vm) => vm.message,
    isState: true,
  },
  {
    id: "replication",
    tone: "warn",
    label: "Replication late",
    predicate: ["has late replication", "have late replication"],
    affects: (vm) => vm.replication?.late === true,
    message: (vm) => vm.replication?.message ?? "",
  },
  {
    id: "ha",
    tone: "warn",
    label: "Unprotected",
    predicate: ["would not fail over automatically", "would not fail over automatically"],
    affects: (vm) => vm.ha?.state === "unprotected",
    message: (vm) => vm.ha?.message ?? "",
  },
  {
    id: "restart",
    tone: "info",
    label: "Restart needed",
    predicate: ["needs a restart to apply changes", "need a restart to apply changes"],
    affects: (vm) => vm.reboot_required,
    message: () => "",
  },
];

/** @param {Schema<"VmSummary">} vm */
export function problemsOf(vm) {
  return PROBLEMS.filter((problem) => problem.affects(vm));
}
