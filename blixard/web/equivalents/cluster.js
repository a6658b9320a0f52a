// Equivalents of the calls for nodes, rebalancing, high availability, old disks and operations.

import { bulkCommand, command, duration, nonEmpty, repair, task } from "./values.js";

/** Turns the fields of a request into the options of a command. */
const dashed = (/** @type {Record<string, any>} */ fields) =>
  Object.fromEntries(Object.entries(fields).map(([name, value]) => [name.replaceAll("_", "-"), value]));

/** @typedef {import("./values.js").Mapping} Mapping */

/**
 * The limits that a drain and a return have in common.
 * @param {{ at_once?: number, deadline_seconds?: number }} request
 */
function limits({ at_once, deadline_seconds }) {
  return {
    options: nonEmpty({ at_once, deadline: deadline_seconds }),
    flags: nonEmpty({ "at-once": at_once, deadline: duration(deadline_seconds) }),
  };
}

/** @type {Record<string, Mapping>} */
export const CLUSTER_MAPPINGS = {
  "NodeService/CordonNode": ({ name, reason }) => ({
    task: task("Cordon", name, "node", { name, state: "cordoned", ...nonEmpty({ reason }) }),
    commands: [bulkCommand("node cordon", name, nonEmpty({ reason }))],
  }),

  "NodeService/UncordonNode": ({ name }) => ({
    task: task("Uncordon", name, "node", { name, state: "active" }),
    commands: [bulkCommand("node uncordon", name)],
  }),

  "NodeService/DrainNode": (request) => {
    const { name, reason, unmovable, force, all_vms } = request;
    const { options, flags } = limits(request);
    const shared = nonEmpty({ reason, unmovable: unmovable !== "refuse" && unmovable, force });
    return {
      task: task("Drain", name, "node", { name, state: "drained", ...shared, ...nonEmpty({ all_vms }), ...options }),
      commands: [command("node drain", [name], { ...shared, all: all_vms, ...flags })],
    };
  },

  "NodeService/ReturnVms": (request) => {
    const { name, which, uncordon } = request;
    const { options, flags } = limits(request);
    return {
      task: task("Return VMs to", name, "node", { name, state: "active", return_vms: which || "pinned", ...options }),
      commands: [command("node return", [name], { all: which === "all", uncordon, ...flags })],
    };
  },

  "ClusterService/BalanceCluster": ({ moves, by_load }) => ({
    task: task("Rebalance", "the cluster", "cluster", { balance: true, ...nonEmpty({ moves, by_load }) }),
    commands: [command("cluster balance", [], { apply: true, ...nonEmpty({ moves, "by-load": by_load }) })],
  }),

  // The UI changes only the load balancing settings among the placement rules.
  "ClusterService/SetPlacementRules": ({ rules, update_mask }) => {
    const changed = update_mask.map((/** @type {string} */ name) => [name.replace(/_percent$/, ""), rules[name]]);
    const placement = Object.fromEntries(changed);
    const flags = Object.entries(placement).map(([name, value]) => [name.replaceAll("_", "-"), value]);
    return {
      task: task("Set the load balancing of", "the cluster", "cluster", { placement }),
      commands: [command("cluster placement", [], Object.fromEntries(flags))],
    };
  },

  "ClusterService/RaisePlatform": () => ({
    task: task("Update", "the CPU baseline", "cluster", { raise_platform: true }),
    commands: [command("cluster platform", [], { raise: true })],
  }),
  "MemberService/ResyncState": ({ name, source }) =>
    repair(`Resync ${name}`, "cluster resync", [name], { from: source }),
  "MemberService/RenewMemberCertificate": ({ name }) =>
    repair(`Renew the certificate of ${name}`, "cert renew", [name]),

  "ClusterService/AcquireMaintenanceLock": ({ owner, nodes, reason, allow_quorum_loss }) => ({
    task: task("Acquire", "the maintenance lock", "maintenance_lock", {
      owner,
      nodes,
      ...nonEmpty({ reason, quorum: allow_quorum_loss && "ignore" }),
    }),
    commands: [
      command("node lock acquire", [owner], {
        node: nodes,
        ...nonEmpty({ reason, "allow-quorum-loss": allow_quorum_loss }),
      }),
    ],
  }),
  "ClusterService/ReleaseMaintenanceLock": ({ owner }) => ({
    task: task("Release", "the maintenance lock", "maintenance_lock", { owner, state: "released" }),
    commands: [command("node lock release", [owner])],
  }),
  "ClusterService/SetRestorePause": ({ resume }) => ({
    task: task(resume ? "Resume" : "Pause", "backups and cleanup", "restore_pause", {
      state: resume ? "resumed" : "paused",
    }),
    commands: [command(`cluster recovery ${resume ? "resume" : "pause"}`, [], {})],
  }),
  "ClusterService/EndFailoverWait": () => ({
    task: task("Stop waiting for", "missing hosts", "ha", { state: "armed", end_wait: true }),
    commands: [command("cluster ha end-wait", [])],
  }),
  "ClusterService/SetHaArmed": ({ disarm }) => ({
    task: task(disarm ? "Disarm" : "Arm", "high availability", "ha", { state: disarm ? "disarmed" : "armed" }),
    commands: [command(`cluster ha ${disarm ? "disarm" : "arm"}`, [])],
  }),

  "NodeService/DeleteOldDisk": ({ id, data_lost }) => ({
    task: task("Delete the old disk", id, "old_disk", { id, state: "absent", ...nonEmpty({ data_lost }) }),
    commands: [bulkCommand("vm old-disk delete", id, nonEmpty({ "data-lost": data_lost, yes: true }))],
  }),

  "UnusedDataService/AdoptUnusedData": ({ id, node, new_name, spec = {}, ...flags }) => {
    const { without_nics, old_cluster_is_off, host_is_off } = flags;
    const { firmware, secure_boot, tpm } = spec;
    const options = { without_nics, old_cluster_is_off, host_is_off, firmware, secure_boot, tpm };
    return {
      task: task("Adopt the entry", id, "unused_data", {
        node,
        id,
        state: "adopted",
        ...nonEmpty({ new_name, ...options }),
      }),
      commands: [command("unused adopt", [id], nonEmpty({ node, name: new_name, ...dashed(options) }))],
    };
  },

  "UnusedDataService/DeleteUnusedData": ({ id, node, old_cluster_is_off, ignore_protection, to_trash }) => ({
    task: task("Delete the entry", id, "unused_data", {
      node,
      id,
      state: to_trash ? "trashed" : "absent",
      ...nonEmpty({ old_cluster_is_off, ignore_protection }),
    }),
    commands: [
      command(
        "unused delete",
        [id],
        nonEmpty({ node, ...dashed({ to_trash, old_cluster_is_off, ignore_protection }), yes: true }),
      ),
    ],
  }),

  "OperationService/CancelOperation": ({ id }) => ({
    task: task("Cancel the operation", id, "operation", { id, state: "cancelled" }),
    commands: [command("operation cancel", [id])],
  }),

  "OperationService/ResolveOperation": ({ id, host_is_off }) => ({
    task: task("Resolve the operation", id, "operation", { id, state: "resolved", ...nonEmpty({ host_is_off }) }),
    commands: [command("operation resolve", [id], { "host-is-off": host_is_off, yes: true })],
  }),
};
