// The dialog for the cluster's image rules.
import { useState } from "preact/hooks";
import { ChangeDialog, Checkbox, NumberField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @typedef {Schema<"ImageRules">} Rules */

/** @param {{rules: Rules, revision: number, onClose: () => void}} props */
export function RulesDialog({ rules, revision, onClose }) {
  const [draft, setDraft] = useState(rules);
  const names = /** @type {(keyof Rules)[]} */ (Object.keys(draft));
  const changed = names.filter((name) => draft[name] !== null && draft[name] !== rules[name]);
  const request = changed.length
    ? { rules: Object.fromEntries(changed.map((name) => [name, draft[name]])), update_mask: changed }
    : null;
  /** @param {keyof Rules} name */
  const bind = (name) => ({
    name: `rules.${name}`,
    value: draft[name],
    onChange: (/** @type {unknown} */ value) => setDraft((old) => ({ ...old, [name]: value })),
  });
  return html`<${ChangeDialog} kind="image.rules" title="Image rules" confirm="Save" base=${{ spec: rules, revision }}
    method="ClusterService/SetImageRules" request=${request} summary=${request && "The rules will apply to all images and hosts."}
    success="Changed the image rules" onClose=${onClose}>
    <${Checkbox} label="Start new VMs while their image arrives" ...${bind("streaming")}
      hint="Until the image is complete, such a guest pauses if its host's daemon or all sources of the image are down." />
    <${Checkbox} label="Prefetch the images that a host is likely to need" ...${bind("predict")} />
    <${NumberField} label="Replicas of each image" min=${1} ...${bind("replicas")} />
    <div class="form-row">
      <${NumberField} label="Evict after unused days" min=${0} hint="0 means never." ...${bind("unused_days")} />
      <${NumberField} label="Evict after newer versions" min=${0} hint="0 means never." ...${bind("versions")} />
    </div>
  <//>`;
}
