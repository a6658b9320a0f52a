// The dialogs that create, change and delete a storage pool.

import { useState } from "preact/hooks";
import { ChangeDialog, Checkbox, Plan, PlanList, SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { parseInlinePairs, parseSize } from "../../lib/parse.js";
import { TenantField } from "../access/tenant-field.js";
import { HostsField } from "../hosts/hosts-field.js";
import { CephFields, cephSettings, initialCephValues } from "./ceph-fields.js";

/** @typedef {Schema<"PoolSpec">} Spec */

export const SET = "PoolService/SetPool";
export const ACCEPT_EMPTY = "PoolService/AcceptEmptyPool";
export const DELETE = "PoolService/DeletePool";

/** @type {Spec} */
const BLANK = { name: "", path: "", shared: false, nodes: [], tenant: "", plain_directory: false, quotas_mib: {} };

const DRIVERS = [
  { value: "directory", label: "A directory on each host" },
  { value: "rbd", label: "Ceph RBD" },
];

/** Returns the sizes in MiB, or null if an entry is malformed. @param {string} text */
function parseQuotas(text) {
  const pairs = parseInlinePairs(text);
  const sizes = Object.entries(pairs ?? {}).map(([tenant, size]) => [tenant, parseSize(size, 1024).value]);
  return pairs && sizes.every(([, mib]) => typeof mib === "number") ? Object.fromEntries(sizes) : null;
}

/**
 * Returns the request that turns `old` into `spec`. Only changed fields are sent, so that a concurrent change stays.
 * @param {Spec} spec
 * @param {Spec | undefined} old
 * @param {string} cephKey
 */
function requestFor(spec, old, cephKey) {
  const key = cephKey ? { ceph_key: cephKey } : {};
  if (!old) return { spec, create_only: true, ...key };
  const fields = /** @type {(keyof Spec)[]} */ (Object.keys(spec));
  const changed = fields.filter((field) => JSON.stringify(spec[field]) !== JSON.stringify(old[field]));
  if (!changed.length && !cephKey) return null;
  return { spec, update_mask: changed.length ? changed : ["name"], ...key };
}

/** @param {Schema<"PoolReply">} reply */
function hostWarnings({ pool }) {
  if (pool?.spec.driver === "rbd") return []; // The dry run has tested the connection, but not on each host.
  const unavailable = (pool?.nodes ?? []).filter(({ problem }) => problem);
  return unavailable.map(({ node, problem }) => `Unavailable on ${node}: ${problem}`);
}

/** @param {Schema<"PoolReply">} reply */
function poolPlan(reply) {
  if (reply.pool?.spec.driver === "rbd") return html`<${Plan} reply=${reply} />`;
  const available = (reply.pool?.nodes ?? []).filter(({ problem }) => !problem);
  const items = available.map(({ node }) => ({ icon: "ok", tone: "ok", text: `${node} has the directory` }));
  return html`<${PlanList} items=${items} /><${Plan} reply=${reply} />`;
}

/** @param {{base?: {spec: Spec, revision: number}, onClose: () => void}} props Without `base`, the dialog creates a pool. */
export function PoolDialog({ base, onClose }) {
  const old = base?.spec;
  const [values, setValues] = useState(old ?? BLANK);
  const sizes = Object.entries(values.quotas_mib).map(([tenant, mib]) => `${tenant}=${Number(mib) / 1024}`);
  const [quotas, setQuotas] = useState(sizes.join(", "));
  const quotas_mib = parseQuotas(quotas);
  const [driver, setDriver] = useState(old?.driver ?? "directory");
  const [ceph, setCeph] = useState(initialCephValues(old));
  const isRbd = driver === "rbd";
  const storage = isRbd ? cephSettings(ceph, old) : values.path ? {} : null;
  const spec = quotas_mib && storage ? { ...values, quotas_mib, ...storage } : null;
  const request = spec?.name ? requestFor(spec, old, isRbd ? ceph.key : "") : null;

  /** @param {keyof Spec} field */
  const bind = (field) => ({
    name: `spec.${field}`,
    value: values[field],
    onChange: (/** @type {string | string[] | boolean} */ value) =>
      setValues((current) => ({ ...current, [field]: value })),
  });
  const identity = html`<${TextField} label="Name" ...${bind("name")} required />
    <${SelectField} label="Storage" name="spec.driver" options=${DRIVERS} value=${driver} onChange=${setDriver} />`;
  const newPath = html`<${TextField} label="Path" ...${bind("path")} required placeholder="/mnt/nas" hint="The mount point on each host." />
    <${Checkbox} label="Shared: all hosts see the same files, as on NFS or CephFS" ...${bind("shared")} />`;
  const fixedPath = html`<${TextField} label="Path" ...${bind("path")} disabled
    hint="To change the path, delete the pool and create it again." />`;
  const directory = html`${old ? fixedPath : newPath}
    <${Checkbox} label="Accept a directory that is not a mount point" ...${bind("plain_directory")} />`;
  return html`<${ChangeDialog} kind="pool.set" title=${old ? `Edit ${old.name}` : "Create a pool"}
    confirm=${old ? "Save" : "Create"} dryRun method=${SET} request=${request}
    plan=${poolPlan} warnings=${hostWarnings}
    base=${base} success=${`${old ? "Changed" : "Created"} the pool ${values.name}`} onClose=${onClose}>
    ${!old && identity}
    ${isRbd ? html`<${CephFields} values=${ceph} onChange=${setCeph} isNew=${!old} />` : directory}
    <div class="form-row">
      <${TenantField} ...${bind("tenant")} placeholder="All tenants" />
      <${HostsField} ...${bind("nodes")} />
    </div>
    <${TextField} label="Quotas in GiB" name="spec.quotas_mib" value=${quotas} onChange=${setQuotas} placeholder="acme=500, *=100"
      error=${!quotas_mib && "Write each quota as TENANT=SIZE, such as acme=500 or acme=1.5TiB."} hint="* applies to tenants without their own quota." />
  <//>`;
}

/** @param {{name: string, onClose: () => void}} props */
export function DeleteDialog({ name, onClose }) {
  return html`<${ChangeDialog} kind="pool.delete" title=${`Delete ${name}`} confirm="Delete" danger dryRun
    method=${DELETE} request=${{ name }} success=${`Deleted the pool ${name}`} onClose=${onClose} />`;
}

/** @param {{name: string, node?: string, onClose: () => void}} props `node` is empty for a shared pool. */
export function AcceptEmptyDialog({ name, node = "", onClose }) {
  const title = node ? `Accept the empty drive of ${name} on ${node}` : `Accept the empty export of ${name}`;
  const losses = (/** @type {Schema<"AcceptEmptyPoolReply">} */ { vms, volumes }) =>
    html`<${PlanList} items=${[
      ...vms.map((vm) => ({ text: `VM ${vm} loses a disk` })),
      ...volumes.map((volume) => ({ text: `Volume ${volume} is lost` })),
    ]} />`;
  return html`<${ChangeDialog} kind="pool.accept-empty" title=${title} confirm="Accept" danger dryRun
    method=${ACCEPT_EMPTY} request=${{ name, node }} typeToConfirm=${name} plan=${losses}
    summary="The disks that were in the pool are recorded as lost. No file is deleted."
    success=${`Accepted the empty storage of ${name}`} onClose=${onClose} />`;
}
