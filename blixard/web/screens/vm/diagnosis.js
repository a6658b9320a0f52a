// Explains why a VM is not running, and what else needs attention. Pure.

import { capitalize, count, dateTime, mib } from "../../lib/format.js";
import { lacksBackup } from "../vms/query.js";

/**
 * @typedef {object} Finding
 * @property {Tone} tone
 * @property {string} title
 * @property {string} text
 * @property {("start" | "stop" | "resume" | "restart" | "failover" | "migrate" | "console" | "edit" | "restore"
 *   | "recreate" | "restoreFirmware" | "recreateFirmware" | "keepDisks")[]} [remedies] Names of actions.
 */

/**
 * Joins a message of the API, which has no final full stop, and the sentences that follow it.
 * @param {string} message
 * @param {...(string | false)} sentences
 */
function paragraph(message, ...sentences) {
  const quoted =
    message &&
    `${/^(the|a|no|its|waiting|migrating|streaming|cannot|moving|failed) /.test(message) ? capitalize(message) : message}.`;
  return [quoted, ...sentences].filter(Boolean).join(" ");
}

/**
 * @param {Schema<"Vm">} vm
 * @param {boolean} onSharedPool
 * @returns {Finding}
 */
function unreachableHost({ node, status }, onSharedPool) {
  const { message, ha, protection } = status;
  const title = `The host ${node} is unreachable`;
  if (ha?.state === "failing_over") {
    return {
      tone: "warn",
      title,
      text: paragraph(message, "The VM fails over automatically as soon as the host is fenced."),
    };
  }
  const advice = onSharedPool
    ? "The VM is on a shared pool. If the host is powered off, you can fail the VM over, and it keeps its disks there."
    : protection?.taken_at_ms
      ? "If the host is powered off, you can fail the VM over to its replica."
      : lacksBackup(status)
        ? "The VM has no replica, and the cluster knows of no backup. Wait for the host to return."
        : "The VM has no replica. Wait for the host to return, or restore a backup.";
  return {
    tone: "danger",
    title,
    text: paragraph(message, ha?.state === "waiting" && paragraph(ha.message), advice),
    remedies: ["failover"],
  };
}

/**
 * Says who requested the VM's power state and when, or returns "" if the events do not tell.
 * @param {Schema<"Vm">} vm
 * @param {Schema<"AuditEvent">[]} events
 */
function describeRequest({ power, status }, events) {
  const succeeded = events.filter(({ code }) => !code || code === "ok");
  const last = succeeded.find(({ fields }) => fields.some((field) => field.startsWith("power=")));
  if (power !== status.state || !last?.fields.includes(`power=${power}`)) return "";
  return `${capitalize(power)} by ${last.principal} on ${dateTime(last.at_ms)}.`;
}

/**
 * @param {Schema<"Vm">} vm
 * @param {Schema<"Node"> | undefined} host
 * @param {string} request The result of `describeRequest`.
 * @returns {Finding}
 */
function stopped({ node, power, status: { message } }, host, request) {
  const cause =
    power === "stopped"
      ? "The VM was stopped on request, or has never been started."
      : "Nobody asked the cluster to stop the VM.";
  const report = message && `The host reports: ${message}.`;
  if (host && host.state !== "active") {
    const reason = host.reason && ` (${host.reason})`;
    const advice = `The host ${node} is ${host.state}${reason}, and starts no VMs. Uncordon the host, or migrate the VM.`;
    const text = paragraph("", request, report, advice);
    return { tone: "warn", title: "The VM is stopped, and its host is out of service", text, remedies: ["migrate"] };
  }
  const text = paragraph("", request, report) || cause;
  return { tone: "neutral", title: "The VM is stopped", text, remedies: ["start"] };
}

/**
 * @param {Schema<"Vm">} vm
 * @param {Schema<"Node"> | undefined} host
 * @param {boolean} onSharedPool
 * @param {string} request The result of `describeRequest`.
 * @returns {Finding | null}
 */
function explainState(vm, host, onSharedPool, request) {
  const { state, message, streaming } = vm.status;
  const text = paragraph(message);
  switch (state) {
    case "unknown":
      return unreachableHost(vm, onSharedPool);
    case "deleting":
      return { tone: "info", title: "The VM is being deleted", text, remedies: ["failover"] };
    case "stopped":
      return stopped(vm, host, request);
    case "failed": {
      // A stop also makes the host try again, and starts no guest.
      const retry = vm.power === "stopped" ? "stop" : "start";
      return { tone: "danger", title: "The VM has failed", text, remedies: [retry, "failover", "console"] };
    }
    case "paused":
      return vm.power === "paused"
        ? {
            tone: "neutral",
            title: "The VM is paused",
            text: paragraph("", request, text || "The guest keeps its memory."),
            remedies: ["resume"],
          }
        : { tone: "warn", title: "The guest was paused by its host", text, remedies: ["resume"] };
    case "running":
      if (streaming && message.startsWith("streaming image")) {
        return { tone: "info", title: "The VM is running while its image arrives", text };
      }
      if (message.startsWith("live ") && !vm.status.live_copy?.error) return null;
      if (vm.status.pending_changes.some((change) => change.message.includes(message))) return null;
      return message ? { tone: "warn", title: "The VM is running, with a warning", text } : null;
    default:
      return { tone: "info", title: `The VM is ${state}`, text };
  }
}

/**
 * Lists the settings that the running guest does not have yet, as far as the status reports them.
 * @param {Schema<"Vm">} vm
 */
function pendingChanges({ spec, status }) {
  return [
    status.vcpus > 0 &&
      status.vcpus !== spec.vcpus &&
      `The guest has ${count(status.vcpus, "vCPU")}, and will have ${spec.vcpus}.`,
    status.memory_mib > 0 &&
      status.memory_mib !== spec.memory_mib &&
      `The guest has ${mib(status.memory_mib)} of memory, and will have ${mib(spec.memory_mib ?? 0)}.`,
  ];
}

/**
 * Describes the changes in some states as one finding.
 * @param {Schema<"Vm">} vm
 * @param {Schema<"ChangeState">[]} states
 * @param {Omit<Finding, "text">} finding
 */
function changesIn({ status }, states, finding) {
  const changes = status.pending_changes.filter(({ state }) => states.includes(state));
  return changes.length > 0 && { ...finding, text: changes.map(({ message }) => paragraph(message)).join(" ") };
}

/**
 * @param {Schema<"Vm">} vm
 * @returns {Finding}
 */
function unusableDisk({ status: { disk_damage, root_disk_lost, lost_volumes, lost_firmware_state, rolled_back } }) {
  if (!root_disk_lost && !lost_volumes.length) {
    if (rolled_back) {
      const text = paragraph(disk_damage, "The VM is not started, backed up or replicated until you choose a copy.");
      const title = "A replica or a backup has newer data";
      return { tone: "danger", title, text, remedies: ["failover", "restore", "keepDisks"] };
    }
    if (lost_firmware_state?.length) {
      const text = paragraph(disk_damage, "The VM is not started, backed up or replicated until the file is replaced.");
      return {
        tone: "danger",
        title: "The firmware state is lost",
        text,
        remedies: ["restoreFirmware", "failover", "recreateFirmware"],
      };
    }
    return { tone: "danger", title: "A disk is damaged", text: paragraph(disk_damage), remedies: ["failover"] };
  }
  const text = paragraph(disk_damage, "The VM is not started, backed up or replicated until the disk is replaced.");
  return { tone: "danger", title: "A disk is lost", text, remedies: ["failover", "restore", "recreate"] };
}

/**
 * Returns the findings about a VM, the most important first.
 * @param {Schema<"Vm">} vm
 * @param {Schema<"Node"> | undefined} host Undefined for a user who cannot see hosts.
 * @param {boolean} onSharedPool
 * @param {Schema<"AuditEvent">[]} events The VM's history, newest first.
 * @returns {Finding[]}
 */
export function diagnose(vm, host, onSharedPool, events) {
  const { disk_damage, reboot_required, protection, ha, state } = vm.status;
  const reachable = state !== "unknown";
  const restart = vm.status.pending_changes.find((change) => change.state === "restart_required");
  /** @type {(Finding | false | "" | null | undefined)[]} */
  const findings = [
    explainState(vm, host, onSharedPool, describeRequest(vm, events)),
    disk_damage && unusableDisk(vm),
    vm.reverting_to && { tone: "info", title: `The VM is being reverted to the snapshot ${vm.reverting_to}`, text: "" },
    changesIn(vm, ["failed"], { tone: "danger", title: "A saved change was not applied", remedies: ["edit"] }),
    changesIn(vm, ["applying", "waiting", "moving"], { tone: "info", title: "A change is pending" }),
    reboot_required && {
      tone: "warn",
      title: "Some changes need a restart",
      text: paragraph(
        restart?.message ?? "",
        ...pendingChanges(vm),
        "A reboot from inside the guest does not apply them.",
      ),
      remedies: ["restart"],
    },
    reachable &&
      protection?.late && { tone: "warn", title: "Replication is behind", text: paragraph(protection.message) },
    reachable &&
      ha?.state === "failing_over" && { tone: "warn", title: "The VM is failing over", text: paragraph(ha.message) },
    reachable &&
      ha?.state === "waiting" && {
        tone: "danger",
        title: "The VM is down, and does not fail over automatically",
        text: paragraph(ha.message),
      },
    reachable &&
      ha?.state === "unprotected" && {
        tone: "warn",
        title: "The VM would not fail over automatically",
        text: paragraph(ha.message),
      },
  ];
  return findings.filter((finding) => !!finding);
}
