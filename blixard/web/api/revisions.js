// Sends an update with the revision that it is based on, so that it cannot undo somebody else's change.
import { canonical } from "../lib/diff.js";
import { call, callToEnd } from "./client.js";
import { ApiError, asApiError } from "./errors.js";

/** @typedef {Record<string, any>} Fields */
/** @typedef {{spec: Fields, revision: number}} Revision */

/** @typedef {(request: Fields, read: (method: Method, request: object) => Promise<Fields>) => Promise<Revision | undefined>} Reader */

/** @type {(method: Method, field: string) => Reader} */
const byName = (method, field) => async (request, read) => (await read(method, { name: request.spec.name }))[field];

/**
 * For each update, the function that reads the resource again. It returns nothing for a deleted resource.
 * @type {Record<string, Reader>}
 */
const READERS = {
  "BackupScheduleService/SetBackupSchedule": byName("BackupScheduleService/GetBackupSchedule", "schedule"),
  "DeviceService/SetDeviceClass": byName("DeviceService/GetDeviceClass", "device_class"),
  "NetworkService/SetNetwork": byName("NetworkService/GetNetwork", "network"),
  "PoolService/SetPool": byName("PoolService/GetPool", "pool"),
  "SecurityGroupService/SetSecurityGroup": byName("SecurityGroupService/GetSecurityGroup", "group"),
  "VmService/ApplyVm": byName("VmService/GetVmStatus", "vm"),
  "ClusterService/SetImageRules": async (_, read) => {
    const { rules, revision } = await read("ClusterService/GetImageRules", {});
    return { spec: rules, revision };
  },
  "ClusterService/SetPlacementRules": async (_, read) => {
    const { rules, revision } = await read("ClusterService/GetPlacementRules", {});
    return { spec: rules, revision };
  },
  "ClusterService/SetVmRetention": async (_, read) => {
    const { seconds, revision } = await read("ClusterService/GetVmRetention", {});
    return { spec: { seconds }, revision };
  },
  "NotificationService/SetNotificationTarget": async ({ spec }, read) => {
    const { targets } = await read("NotificationService/ListNotificationTargets", {});
    const target = targets.find((/** @type {Fields} */ other) => other.spec.name === spec.name);
    return target && targetBase(target);
  },
  "VolumeService/ApplyVolume": async ({ name }, read) => {
    const { volume } = await read("VolumeService/GetVolume", { name });
    return { spec: volume, revision: volume.revision };
  },
  "OffsiteCopyService/SetOffsiteCopy": async ({ spec }, read) => {
    const { copies } = await read("OffsiteCopyService/ListOffsiteCopies", {});
    return copies.find((/** @type {Fields} */ other) => other.spec.name === spec.name);
  },
  "PolicyService/SetPolicy": async ({ name }, read) => {
    const { policies } = await read("PolicyService/ListPolicies", {});
    const policy = policies.find((/** @type {Fields} */ other) => other.name === name && !other.built_in);
    return policy && { spec: { text: policy.text }, revision: policy.revision };
  },
  "QuotaService/SetTenantQuota": async ({ tenant }, read) => {
    return quotaBase((await read("QuotaService/GetTenantQuota", { tenant })).quota);
  },
  "VmImageService/ApplyVmImage": async ({ name, version }, read) => {
    const { image } = await read("VmImageService/GetVmImage", { name, version });
    return { spec: image.placing, revision: image.revision };
  },
};

/**
 * For each update without a mask, the parts of the request that take over another user's change of other fields.
 * @type {Record<string, (request: Fields) => string[]>}
 */
const MERGED_PARTS = {
  "QuotaService/SetTenantQuota": (request) => ["limits", "extra_limits", "vm_limits"].filter((part) => request[part]),
  // A new secret must not go to a server that the user has not seen.
  "NotificationService/SetNotificationTarget": ({ password, url }) => (password || url ? [] : ["spec"]),
};
const ATTEMPTS = 5;
/** A node of the last release reports no revision for some resources, and 0 would turn the check off. */
const UNKNOWN_REVISION = 1;

/** @param {Schema<"TenantQuota">} quota */
export function quotaBase({ limits, extra_limits, vm_limits, revision }) {
  return { spec: { ...limits, ...extra_limits, ...vm_limits }, revision };
}

/** @param {Schema<"NotificationTarget">} target */
export function targetBase({ spec, destination, header_names, revision }) {
  return { spec: { format: undefined, ...spec, destination, header_names }, revision };
}

/** Somebody else has changed fields that the update would replace. */
export class EditConflict extends ApiError {
  /**
   * @param {Fields} before These fields, as the form has read them.
   * @param {Fields} after These fields, as they are now.
   */
  constructor(before, after) {
    super({ code: "conflict", message: `Somebody else has changed ${Object.keys(after).join(", ")}.` });
    this.before = before;
    this.after = after;
  }
}

/** One user's edit of one resource. A concurrent change of other fields is no conflict. */
export class Edit {
  /** @param {Revision} base The resource from which the form was filled. */
  constructor(base) {
    this.opened = base.spec;
    this.seen = base.spec;
    this.latest = base;
  }

  /**
   * Allows the update to replace the other change, which the user has now seen.
   * @param {EditConflict} conflict
   */
  acknowledge(conflict) {
    this.seen = { ...this.seen, ...conflict.after };
  }

  /**
   * @param {Method} method
   * @param {Fields} request
   * @param {Parameters<typeof callToEnd>[2]} [options]
   * @throws {EditConflict}
   */
  async send(method, request, options) {
    for (let attempt = 1; ; attempt++) {
      const rebased = this.rebase(method, request);
      try {
        return await callToEnd(
          method,
          { ...rebased, expect_revision: this.latest.revision || UNKNOWN_REVISION },
          options,
        );
      } catch (thrown) {
        const error = asApiError(thrown);
        if (error.code !== "conflict" || error.field !== "expect_revision" || attempt === ATTEMPTS) throw thrown;
        const signal = options?.signal;
        const latest = await READERS[method](request, (reader, query) => callToEnd(reader, query, { signal }));
        if (!latest) throw thrown;
        this.latest = latest;
      }
    }
  }

  /**
   * Returns the request that applies only the user's changes to the latest revision.
   * @param {Method} method
   * @param {Fields} request
   * @throws {EditConflict}
   */
  rebase(method, request) {
    const parts = MERGED_PARTS[method]?.(request) ?? [];
    if (parts.length === 0) this.checkFields(request.update_mask ?? request.placing_mask ?? Object.keys(this.seen));
    const rebased = { ...request };
    for (const part of parts) {
      const fields = Object.keys(request[part]);
      const edited = fields.filter((field) => canonical(request[part][field]) !== canonical(this.opened[field]));
      this.checkFields(edited);
      const source = (/** @type {string} */ field) => (edited.includes(field) ? request[part] : this.latest.spec);
      rebased[part] = Object.fromEntries(fields.map((field) => [field, source(field)[field]]));
    }
    return rebased;
  }

  /** @param {string[]} fields */
  checkFields(fields) {
    const changed = fields.filter((field) => canonical(this.seen[field]) !== canonical(this.latest.spec[field]));
    const pick = (/** @type {Fields} */ spec) => Object.fromEntries(changed.map((field) => [field, spec[field]]));
    if (changed.length > 0) throw new EditConflict(pick(this.seen), pick(this.latest.spec));
  }
}

/**
 * Returns whether the VM or volume that a request names has this UUID.
 * @param {Method} method
 * @param {Fields} request
 * @param {string} uuid
 */
async function hasUuid(method, request, uuid) {
  const name = request.clone_of || request.spec?.name || request.vm_name || request.name;
  if (method.startsWith("VolumeService/"))
    return (await call("VolumeService/GetVolume", { name })).volume?.uuid === uuid;
  return (await call("VmService/GetVmStatus", { name })).vm?.uuid === uuid;
}

/**
 * Returns the function that sends a change: through the edit, or directly if the change edits no resource.
 * @param {Edit | undefined} edit
 * @param {string} [uuid] the VM or volume that the change is meant for
 * @returns {Edit["send"]}
 */
export function senderFor(edit, uuid) {
  const send = edit ? edit.send.bind(edit) : callToEnd;
  if (!uuid) return send;
  return async (method, request, options) => {
    try {
      return await send(method, { ...request, expect_uuid: uuid }, options);
    } catch (thrown) {
      const { code, field } = asApiError(thrown);
      if (field !== "expect_uuid" || code === "conflict") throw thrown;
      // The field is refused until an upgrade is finished, but VMs must be stopped and migrated in that time.
      if (await hasUuid(method, request, uuid)) return send(method, request, options);
      throw new ApiError({ code: "conflict", message: "The name now belongs to another VM or volume." });
    }
  };
}
