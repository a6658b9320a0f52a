// Pure: the badges and filters of the VM list, each of which shows one field of a VM's summary.

/**
 * @typedef {object} Problem
 * @property {string} id the value of the filter `problem:`
 * @property {"danger" | "warn" | "info"} tone
 * @property {string} label a few words for a badge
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
    affects: (vm) => vm.state === "failed",
    message: (vm) => vm.message,
    isState: true,
  },
  {
    id: "disk",
    tone: "danger",
    label: "Disk damaged",
    affects: (vm) => vm.disk_damage !== "",
    message: (vm) => vm.disk_damage,
  },
  {
    id: "failover",
    tone: "danger",
    label: "Failover waits",
    affects: (vm) => vm.ha?.state === "waiting",
    message: (vm) => vm.ha?.message ?? "",
  },
  {
    id: "unknown",
    tone: "warn",
    label: "State unknown",
    affects: (vm) => vm.state === "unknown",
    message: (vm) => vm.message,
    isState: true,
  },
  {
    id: "replication",
    tone: "warn",
    label: "Replication late",
    affects: (vm) => vm.replication?.late === true,
    message: (vm) => vm.replication?.message ?? "",
  },
  {
    id: "ha",
    tone: "warn",
    label: "Unprotected",
    affects: (vm) => vm.ha?.state === "unprotected",
    message: (vm) => vm.ha?.message ?? "",
  },
  {
    id: "restart",
    tone: "info",
    label: "Restart needed",
    affects: (vm) => vm.reboot_required,
    message: () => "",
  },
];

/** @param {Schema<"VmSummary">} vm */
export function problemsOf(vm) {
  return PROBLEMS.filter((problem) => problem.affects(vm));
}
