// Equivalents of the calls for tokens, quotas and policies.

import { LIMITED_SETTINGS } from "../api/vm-limits.js";
import { command, duration, nonEmpty, size, task } from "./values.js";

/** @typedef {import("./values.js").Mapping} Mapping */

/** @type {Mapping} */
function createToken(request) {
  const { name, role, ttl_seconds, tenants, delegated } = request;
  void [request.id, request.secret_sha256]; // the module and the CLI generate their own
  const ttl = duration(ttl_seconds);
  return {
    task: task("Create the token", name, "token", {
      name,
      role,
      ...nonEmpty({ tenants, delegated, ttl }),
      dest: "api.token",
    }),
    commands: [command("token create", [], { name, role, ...nonEmpty({ tenant: tenants, delegated, ttl }) })],
  };
}

/** @param {Record<string, number>} limits */
function vmLimitOptions(limits) {
  const settings = LIMITED_SETTINGS.flatMap(({ name, option }) =>
    ["default", "max"].map((bound) => [`${bound}_${option}`, limits[`${bound}_${name}`] ?? 0]),
  );
  return { ...Object.fromEntries(settings), dedicated_cpus: limits.dedicated_cpus ?? 0 };
}

/** The request replaces all limits, whereas the task keeps those that it omits, so zeros are named too. @type {Mapping} */
function setQuota({ tenant, limits, backup_limits, extra_limits, vm_limits }) {
  const { vms = 0, vcpus = 0, memory_mib, disk_mib, images = 0 } = limits ?? {};
  const shared = { vms, vcpus, memory: size(memory_mib), disk: size(disk_mib), images };
  const backups = backup_limits ? (backup_limits.backups ?? 0) : undefined;
  const backupSize = backup_limits ? size(backup_limits.backup_mib) : undefined;
  const devices = extra_limits ? (extra_limits.devices ?? 0) : undefined;
  const imageSize = extra_limits ? size(extra_limits.image_mib) : undefined;
  const savedMemory = extra_limits ? size(extra_limits.saved_memory_mib) : undefined;
  const options = { backup_size: backupSize, image_size: imageSize, saved_memory: savedMemory };
  const flags = { "backup-size": backupSize, "image-size": imageSize, "saved-memory": savedMemory };
  const perVm = vm_limits ? vmLimitOptions(vm_limits) : {};
  const perVmFlags = Object.fromEntries(
    Object.entries(perVm).map(([option, value]) => [option.replaceAll("_", "-"), value]),
  );
  return {
    task: task("Set the quota of", tenant, "quota", { tenant, ...shared, backups, devices, ...options, ...perVm }),
    commands: [command("quota set", [tenant], { ...shared, backups, devices, ...flags, ...perVmFlags })],
  };
}

/** @type {Record<string, Mapping>} */
export const ACCESS_MAPPINGS = {
  "TokenService/CreateToken": createToken,

  // `context.token_name`: a playbook names a token. A browser session has only its ID.
  "TokenService/RevokeToken": ({ id }, { token_name: name }) => ({
    task: name
      ? task("Revoke the token", name, "token", { name, state: "absent" })
      : task("End the session", id, "token", { session: id, state: "absent" }),
    commands: [command("token revoke", [id], { yes: true })],
  }),

  "QuotaService/SetTenantQuota": setQuota,

  "QuotaService/RemoveTenantQuota": ({ tenant }) => ({
    task: task("Remove the quota of", tenant, "quota", { tenant, state: "absent" }),
    commands: [command("quota remove", [tenant])],
  }),

  "PolicyService/SetPolicy": ({ name, text }) => ({
    task: task("Set the policy", name, "policy", { name, text }),
    commands: [{ ...command("policy set", [name, "-"]), stdin: text }],
  }),

  "PolicyService/DeletePolicy": ({ name }) => ({
    task: task("Delete the policy", name, "policy", { name, state: "absent" }),
    commands: [command("policy delete", [name], { yes: true })],
  }),
};
