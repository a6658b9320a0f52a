// The fields for the connection of an RBD pool to Ceph.

import { Checkbox, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @typedef {{monitors: string, pool: string, user: string, key: string, dataPool: string, namespace: string, secure: boolean}} CephValues */

/** @param {Schema<"PoolSpec">} [spec] @returns {CephValues} */
export function initialCephValues(spec) {
  const monitors = (spec?.ceph_monitors ?? []).join(", ");
  const options = {
    dataPool: spec?.ceph_data_pool ?? "",
    namespace: spec?.ceph_namespace ?? "",
    secure: spec?.ceph_secure ?? false,
  };
  return { monitors, pool: spec?.ceph_pool ?? "", user: spec?.ceph_user ?? "", key: "", ...options };
}

/**
 * Returns the fields of an RBD pool's definition, or null while a required value is missing.
 * @param {CephValues} values
 * @param {Schema<"PoolSpec">} [old]
 */
export function cephSettings({ monitors, pool, user, key, dataPool, namespace, secure }, old) {
  const ceph_monitors = monitors.split(/[\s,]+/).filter(Boolean);
  if (!ceph_monitors.length || !pool || !user || !(key || old)) return null;
  const driver = /** @type {const} */ ("rbd");
  return {
    driver,
    path: "",
    shared: true,
    plain_directory: false,
    ceph_monitors,
    ceph_pool: pool,
    ceph_user: user,
    // The API omits an option that is not set, so an empty value would count as a change.
    ...(dataPool || old?.ceph_data_pool ? { ceph_data_pool: dataPool } : {}),
    ...(namespace ? { ceph_namespace: namespace } : {}),
    ...(secure || old?.ceph_secure ? { ceph_secure: secure } : {}),
  };
}

/** @param {{values: CephValues, onChange: (update: (values: CephValues) => CephValues) => void, isNew: boolean}} props */
export function CephFields({ values, onChange, isNew }) {
  /** @param {keyof CephValues} field */
  const bind = (field) => ({
    value: values[field],
    onChange: (/** @type {string | boolean} */ value) => onChange((current) => ({ ...current, [field]: value })),
  });
  return html`<${TextField} label="Monitors" name="spec.ceph_monitors" ...${bind("monitors")} required
      placeholder="192.0.2.1, 192.0.2.2, 192.0.2.3" />
    <div class="form-row">
      <${TextField} label="Ceph pool" name="spec.ceph_pool" ...${bind("pool")} required disabled=${!isNew} />
      <${TextField} label="Ceph user" name="spec.ceph_user" ...${bind("user")} required />
    </div>
    <${TextField} label="Key" name="ceph_key" type="password" autocomplete="off" ...${bind("key")} required=${isNew}
      hint=${isNew ? "The output of ceph auth get-key. It is stored encrypted." : "Leave empty to keep the key."} />
    <div class="form-row">
      <${TextField} label="Data pool" name="spec.ceph_data_pool" ...${bind("dataPool")} hint="For erasure coding." />
      <${TextField} label="Namespace" name="spec.ceph_namespace" ...${bind("namespace")} disabled=${!isNew}
        hint="Needs libvirt 11.6 or later." />
    </div>
    <${Checkbox} label="Secure mode: encrypt all traffic to Ceph" ...${bind("secure")} />`;
}
