// The Cedar policies that decide who may do what.
import { useEffect, useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import {
  Button,
  Card,
  ChangeDialog,
  CopyBlock,
  Diff,
  Empty,
  errorText,
  Loaded,
  Menu,
  Notice,
  openDialog,
  TextArea,
  TextField,
  Time,
} from "../../components/index.js";
import { count } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";

/** @typedef {Schema<"Policy">} Policy */

const SET = "PolicyService/SetPolicy";
const TYPING_PAUSE_MS = 300;
const EXAMPLE = `// Forbid deleting VMs that have the label protected=true.
forbid (principal, action == Action::"VmService/DeleteVm", resource)
when { resource.labels.contains("protected=true") };`;

export function Policies() {
  const result = useCall("PolicyService/ListPolicies", {}, { refresh: useChanges("policies") });
  const policies = result.data?.policies ?? [];
  const own = policies.filter((policy) => !policy.built_in);
  const add = html`<${Button} kind="primary" icon="plus" needs=${SET} onClick=${() => openDialog(SetDialog, { policies })}>Add policy<//>`;
  const body = () => html`
    <${Card} title="Your policies" actions=${add}
      subtitle="Written in Cedar. A permit grants access that no role grants, and a forbid overrides every permit.">
      <div class="stack">
        ${own.map((policy) => html`<${OwnPolicy} key=${policy.name} policy=${policy} />`)}
        ${own.length === 0 && html`<${Empty} icon="shield" title="No policies">Only the roles and tenants of tokens decide access.<//>`}
      </div>
    <//>
    <${Card} title="Built-in policies" subtitle="These define the roles and tenants, and cannot be changed.">
      <div class="stack">
        ${policies
          .filter((policy) => policy.built_in)
          .map(
            (policy) =>
              html`<details><summary>${policy.name}</summary><${CopyBlock} label="Cedar text" text=${policy.text} /></details>`,
          )}
      </div>
    <//>`;
  return html`<${Loaded} result=${result}>${body}<//>`;
}

/** @param {{policy: Policy}} props */
function OwnPolicy({ policy }) {
  const items = [
    { label: "Edit", icon: "edit", needs: SET, onSelect: () => openDialog(SetDialog, { policy }) },
    {
      label: "Delete",
      icon: "delete",
      needs: "PolicyService/DeletePolicy",
      danger: true,
      onSelect: () => openDialog(DeleteDialog, { policy }),
    },
  ];
  return html`<div>
    <div class="row spread">
      <span class="row"><h3>${policy.name}</h3><span class="small muted">Changed <${Time} ms=${policy.changed_at_ms} /></span></span>
      <${Menu} iconOnly label=${`Actions for ${policy.name}`} items=${items} />
    </div>
    <${CopyBlock} label="Cedar text" text=${policy.text} />
  </div>`;
}

/** @param {{policy?: Policy, policies?: Policy[], onClose: () => void}} props Without `policy`, the user names it. */
function SetDialog({ policy, policies = [], onClose }) {
  const [name, setName] = useState(policy?.name ?? "");
  const [text, setText] = useState(policy?.text ?? "");
  const isTaken = policies.some((other) => other.name === name);
  const summary = text && !isTaken && html`<${Check} text=${text} replaced=${policy} />`;
  return html`<${ChangeDialog} kind="policy.set" title=${policy ? `Edit the policy ${name}` : "Add a policy"} confirm="Save"
    method=${SET} request=${name && text && !isTaken ? { name, text, create_only: !policy } : null} summary=${summary}
    base=${policy && { spec: { text: policy.text }, revision: policy.revision }}
    success=${`Saved the policy ${name}`} onClose=${onClose}>
    ${
      !policy &&
      html`<${TextField} label="Name" name="name" required value=${name} onChange=${setName}
      error=${isTaken && `The policy ${name} already exists.`} />`
    }
    <${TextArea} label="Cedar text" name="text" mono required rows=${8} placeholder=${EXAMPLE} value=${text} onChange=${setText} />
  <//>`;
}

/**
 * SetPolicy has no dry run, but CheckPolicy reports whether it would accept the text.
 * @param {{text: string, replaced?: Policy}} props
 */
function Check({ text, replaced }) {
  const [checkedText, setCheckedText] = useState(text);
  useEffect(() => {
    const timer = setTimeout(() => setCheckedText(text), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [text]);
  const { data, error, loading } = useCall("PolicyService/CheckPolicy", { text: checkedText }, { keep: true });
  return html`<div class="stack tight" aria-busy=${loading || checkedText !== text}>
    ${error && html`<${Notice} tone="danger" title="The text would be rejected">${errorText(error)}<//>`}
    ${data && html`<p>The text is valid and has ${count(data.policies, "rule")}, which will take effect at once.</p>`}
    ${data?.warnings.map((warning) => html`<${Notice} tone="warn">${warning}<//>`)}
    ${replaced && html`<${Diff} before=${replaced.text} after=${text} />`}
  </div>`;
}

/** @param {{policy: Policy, onClose: () => void}} props */
function DeleteDialog({ policy, onClose }) {
  return html`<${ChangeDialog} kind="policy.delete" title=${`Delete the policy ${policy.name}`} confirm="Delete" danger
    method="PolicyService/DeletePolicy" request=${{ name: policy.name }}
    summary=${html`<${Diff} before=${policy.text} after="" />`} success=${`Deleted the policy ${policy.name}`} onClose=${onClose} />`;
}
