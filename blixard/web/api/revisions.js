// Sends an update with the revision that it is based on, so that it cannot undo somebody else's change.
import { canonical } from "../lib/diff.js";
import { callToEnd } from "./client.js";
import { ApiError, asApiError } from "./errors.js";

/** @typedef {Record<string, any>} Fields */
/** @typedef {{spec: Fields, revision: number}} Revision */

/** @typedef {(request: Fields, read: (method: Method, request: object) => Promise<Fields>) => Promise<Revision>} Reader */

/** @type {(method: Method, field: string) => Reader} */
const byName = (method, field) => async (request, read) => (await read(method, { name: request.spec.name }))[field];

/**
 * For each update, the function that reads the resource again.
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
  "OffsiteCopyService/SetOffsiteCopy": async ({ spec }, read) => {
    const { copies } = await read("OffsiteCopyService/ListOffsiteCopies", {});
    const copy = copies.find((/** @type {Fields} */ other) => other.spec.name === spec.name);
    return copy ?? { spec: {}, revision: 0 };
  },
  "PolicyService/SetPolicy": async ({ name }, read) => {
    const { policies } = await read("PolicyService/ListPolicies", {});
    const policy = policies.find((/** @type {Fields} */ other) => other.name === name && !other.built_in);
    return { spec: { text: policy?.text ?? "" }, revision: policy?.revision ?? 0 };
  },
  "QuotaService/SetTenantQuota": async ({ tenant }, read) => {
    const { quota } = await read("QuotaService/GetTenantQuota", { tenant });
    return { spec: quota.limits, revision: quota.revision };
  },
  "VmImageService/ApplyVmImage": async ({ name, version }, read) => {
    const { image } = await read("VmImageService/GetVmImage", { name, version });
    return { spec: image.placing, revision: image.revision };
  },
};
const ATTEMPTS = 5;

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
   * @param {Fields} request Without a mask, the request replaces all fields.
   * @param {Parameters<typeof callToEnd>[2]} [options]
   * @throws {EditConflict}
   */
  async send(method, request, options) {
    for (let attempt = 1; ; attempt++) {
      this.checkFields(request.update_mask ?? request.placing_mask ?? Object.keys(this.seen));
      try {
        return await callToEnd(method, { ...request, expect_revision: this.latest.revision }, options);
      } catch (thrown) {
        const error = asApiError(thrown);
        if (error.code !== "conflict" || error.field !== "expect_revision" || attempt === ATTEMPTS) throw thrown;
      }
      const signal = options?.signal;
      this.latest = await READERS[method](request, (reader, query) => callToEnd(reader, query, { signal }));
    }
  }

  /** @param {string[]} fields */
  checkFields(fields) {
    const changed = fields.filter((field) => canonical(this.seen[field]) !== canonical(this.latest.spec[field]));
    const pick = (/** @type {Fields} */ spec) => Object.fromEntries(changed.map((field) => [field, spec[field]]));
    if (changed.length > 0) throw new EditConflict(pick(this.seen), pick(this.latest.spec));
  }
}

/**
 * Returns the function that sends a change: through the edit, or directly if the change edits no resource.
 * @param {Edit | undefined} edit
 * @returns {Edit["send"]}
 */
export function senderFor(edit) {
  return edit ? edit.send.bind(edit) : callToEnd;
}
