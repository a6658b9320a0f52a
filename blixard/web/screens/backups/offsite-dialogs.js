// The dialogs that create, change, run and delete off-site copies.
import { useState } from "preact/hooks";
import {
  ChangeDialog,
  Checkbox,
  Facts,
  NumberField,
  PlanList,
  SelectField,
  TextField,
} from "../../components/index.js";
import { changedFields } from "../../lib/diff.js";
import { capitalize, count, duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { describeRetention, RETENTION_RULES } from "./schedule-text.js";
import { useStoresAndBuckets } from "./stores.js";

/** @typedef {{copy: Schema<"OffsiteCopy">, onClose: () => void}} CopyDialogProps */

export const SET_COPY = "OffsiteCopyService/SetOffsiteCopy";
const HOUR_SECONDS = 3600;

/** @param {Schema<"OffsiteCopySpec">} spec */
export function specFacts(spec) {
  return [
    ["Copies", `The store ${spec.store}${spec.cluster_state ? " and the cluster state" : ""}`],
    ["When", spec.paused ? "Only on request" : `Every ${duration(spec.every_seconds)}`],
    ["Keeps", capitalize(describeRetention(spec))],
    ["Object lock", spec.lock_days ? `${count(spec.lock_days, "day")} beyond each run` : "None"],
    ["Rate limit", spec.rate_mib ? `${spec.rate_mib} MiB/s` : "None"],
    ["Host", spec.node || "Any"],
  ];
}

/** @param {Schema<"OffsiteCopyReply">} reply */
function copyPlan({ changed, copy }) {
  if (!changed || !copy) return html`<${PlanList} items=${[{ icon: "ok", text: "Nothing would change." }]} />`;
  return html`<${Facts} items=${specFacts(copy.spec)} />`;
}

/** @param {Schema<"OffsiteCopySpec">} [spec] */
function formOf(spec) {
  return {
    name: spec?.name ?? "",
    store: spec?.store ?? "",
    node: spec?.node ?? "",
    hours: (spec?.every_seconds ?? HOUR_SECONDS) / HOUR_SECONDS,
    lock_days: spec?.lock_days ?? 0,
    rate_mib: spec?.rate_mib ?? 0,
    cluster_state: spec?.cluster_state ?? false,
    yearly: 0,
    ...(spec?.keep ?? { last: 0, daily: 30, weekly: 0, monthly: 12 }),
  };
}

/** @param {{copy?: Schema<"OffsiteCopy">, onClose: () => void}} props Without `copy`, creates an off-site copy. */
export function CopyDialog({ copy, onClose }) {
  const [form, setForm] = useState(() => formOf(copy?.spec));
  const [allowUnencrypted, setAllowUnencrypted] = useState(false);
  const known = useStoresAndBuckets().data?.stores ?? [];
  /** @param {boolean} isBucket */
  const names = (isBucket) => known.filter((store) => store.is_bucket === isBucket).map((store) => store.name);
  /** @type {(key: keyof typeof form, field?: string) => object} */
  const bind = (key, field = key) => ({
    name: `spec.${field}`,
    value: form[key],
    onChange: (/** @type {unknown} */ value) => setForm((current) => ({ ...current, [key]: value })),
  });
  const keepFields = RETENTION_RULES.map(
    (rule) => html`<${NumberField} label=${`Keep ${rule}`} min=${0} ...${bind(rule, `keep.${rule}`)} />`,
  );
  const fields = {
    store: form.store,
    node: form.node,
    every_seconds: Math.round(form.hours * HOUR_SECONDS),
    keep: Object.fromEntries(RETENTION_RULES.map((rule) => [rule, form[rule] || 0])),
    lock_days: form.lock_days || 0,
    rate_mib: form.rate_mib || 0,
    cluster_state: form.cluster_state,
  };
  const [initialFields] = useState(fields);
  const mask = copy ? changedFields(initialFields, fields) : Object.keys(fields);
  const request = {
    spec: { name: form.name, ...fields },
    update_mask: mask,
    create_only: !copy,
    ...(allowUnencrypted && { allow_unencrypted: true }),
  };
  const mayBeUnencrypted = copy?.spec.store !== form.store && known.some((store) => !store.encrypted);
  const naming = copy
    ? { kind: "offsite.edit", title: `Edit the off-site copy ${form.name}`, confirm: "Save" }
    : { kind: "offsite.create", title: "Create an off-site copy", confirm: "Create" };
  return html`<${ChangeDialog} ...${naming} method=${SET_COPY} request=${form.name && mask.length ? request : null} dryRun base=${copy}
    plan=${copyPlan} success=${`Saved the off-site copy ${form.name}`} onClose=${onClose}>
    ${!copy && html`<${SelectField} label="Bucket" options=${[{ value: "", label: "Choose a bucket" }, ...names(true)]} ...${bind("name")} />`}
    ${names(false).length > 1 && html`<${SelectField} label="Store" options=${[{ value: "", label: "Choose a store" }, ...names(false)]} ...${bind("store")} />`}
    <div class="form-row">
      <${NumberField} label="Interval" unit="hours" min=${0} step="any" required ...${bind("hours", "every_seconds")} />
      <${NumberField} label="Rate limit" unit="MiB/s" min=${0} ...${bind("rate_mib")} />
      <${TextField} label="Host" placeholder="Any" ...${bind("node")} />
    </div>
    <div class="form-row">${keepFields.slice(0, 2)}</div>
    <div class="form-row">${keepFields.slice(2)}</div>
    <${NumberField} label="Object lock" unit="days" min=${0} ...${bind("lock_days")}
      hint="Each run locks the kept backups for this many further days. Nobody can shorten or remove a lock." />
    <${Checkbox} label="Also back up the cluster state" hint="Needs an encrypted store." ...${bind("cluster_state")} />
    ${mayBeUnencrypted && html`<${Checkbox} label="Allow an unencrypted copy" hint="The bucket's provider can read the backups of an unencrypted store." name="allow_unencrypted" value=${allowUnencrypted} onChange=${setAllowUnencrypted} />`}
  <//>`;
}

/** @param {CopyDialogProps} props */
export function PauseDialog({ copy, onClose }) {
  const { name, paused } = copy.spec;
  const verb = paused ? "Resume" : "Pause";
  return html`<${ChangeDialog} kind="offsite.pause" title=${`${verb} the off-site copy ${name}`} confirm=${verb} dryRun
    method=${SET_COPY} request=${{ spec: { name, paused: !paused }, update_mask: ["paused"] }} base=${copy} plan=${copyPlan}
    success=${`${verb}d the off-site copy ${name}`} onClose=${onClose} />`;
}

/** @param {CopyDialogProps} props */
export function RunDialog({ copy, onClose }) {
  const { name, store } = copy.spec;
  return html`<${ChangeDialog} kind="offsite.run" title=${`Run the off-site copy ${name}`} confirm="Run"
    method="OffsiteCopyService/StartOffsiteCopy" request=${{ name }}
    summary=${`The new backups of the store ${store} will be copied, and the expired backups in the bucket will be deleted.`}
    success=${`Requested a run of the off-site copy ${name}`} onClose=${onClose} />`;
}

/** @param {CopyDialogProps} props */
export function DeleteDialog({ copy, onClose }) {
  const { name } = copy.spec;
  return html`<${ChangeDialog} kind="offsite.delete" title=${`Delete the off-site copy ${name}`} confirm="Delete" danger
    method="OffsiteCopyService/DeleteOffsiteCopy" request=${{ name }}
    summary="No more backups will be copied. The bucket keeps its backups, but their locks are no longer extended."
    success=${`Deleted the off-site copy ${name}`} onClose=${onClose} />`;
}
