import { useEffect, useState } from "preact/hooks";
import { EditConflict } from "../../api/revisions.js";
import { toYaml } from "../../equivalents/yaml.js";
import { count } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { Button } from "../buttons.js";
import { CopyBlock, Diff } from "../code.js";
import { errorText, MessageLines, Notice } from "../feedback.js";
import { errorsShownAtFields } from "../fields.js";
import { Progress } from "../status.js";
import { Plan } from "./plan.js";

/** @import { ApiError } from "../../api/errors.js" */
/** @import { ApiCall, Change } from "./use-change.js" */

/** @type {typeof import("../../equivalents/index.js") | undefined} */
let equivalentsModule;

/** @param {{title: string, busy?: boolean, children?: Children}} props */
export function ChangeSection({ title, busy = false, children }) {
  return html`
    <div class="stack tight" role="group" aria-label=${title} aria-busy=${busy}>
      <p class="change-heading"><strong>${title}</strong>${busy && html`<span class="spinner" />`}</p>
      ${children}
    </div>
  `;
}

/** @param {{title: string, error: ApiError, actions?: Children}} props */
function ErrorNotice({ title, error, actions }) {
  const [atField, setAtField] = useState(false);
  // The fields have been drawn by the time that the effect runs.
  useEffect(() => setAtField(errorsShownAtFields.has(error)), [error]);
  const text = atField ? "Correct the marked field." : errorText(error);
  return html`<${Notice} tone="danger" title=${title} actions=${actions}><${MessageLines} text=${text} /><//>`;
}

/** @param {{conflict: EditConflict, onContinue: () => void}} props */
function ConflictNotice({ conflict, onContinue }) {
  return html`
    <${ChangeSection} title="Conflict">
      <${Notice} tone="danger" title="Changed by somebody else">
        Your input is not saved, because it would replace the change below. To keep that change, add it to the form.
      <//>
      <${Diff} before=${`${toYaml(conflict.before)}\n`} after=${`${toYaml(conflict.after)}\n`} />
      <div><${Button} small onClick=${onContinue}>Plan with my input<//></div>
    <//>
  `;
}

/**
 * Shows what a change will do, and its progress or error.
 * @param {{change: Change}} props
 */
export function ChangePlan({ change }) {
  const { options, dryRun, failure, progress, error } = change;
  if (error instanceof EditConflict) {
    return html`<${ConflictNotice} conflict=${error} onContinue=${() => change.acknowledge(error)} />`;
  }
  const { summary, request, plan } = options;
  const warnings = change.warnings.map((message) => html`<${Notice} tone="warn">${errorText({ message })}<//>`);
  // The cause of a refusal, such as a quota, can be removed elsewhere while the form is open.
  const retry = html`<${Button} small onClick=${dryRun.retry}>${dryRun.error?.transient ? "Try again" : "Check again"}<//>`;
  return html`
    ${
      (summary || options.dryRun) &&
      html`
        <${ChangeSection} title=${options.dryRun ? "Plan (dry run)" : "Effect"} busy=${dryRun.pending}>
          ${warnings.length > 0 && html`<div class="stack tight plan-warnings">${warnings}</div>`}
          ${summary && html`<div>${summary}</div>`}
          ${!request && options.dryRun && html`<p class="muted">Complete the form to see the plan.</p>`}
          ${dryRun.reply && (plan ? plan(dryRun.reply) : html`<${Plan} reply=${dryRun.reply} />`)}
          ${dryRun.error && html`<${ErrorNotice} title="This change would fail" error=${dryRun.error} actions=${retry} />`}
        <//>
      `
    }
    ${progress && html`<${Progress} label="Progress" stacked value=${0} ...${progress} />`}
    ${failure && html`<${ErrorNotice} title=${failure.transient ? "The result is unknown. It is safe to try again" : "The change failed"} error=${failure} />`}
  `;
}

/**
 * A button that scrolls to the plan's warnings, which a long form can push out of view.
 * @param {{change: Change}} props
 */
export function WarningCount({ change: { warnings } }) {
  if (warnings.length === 0) return null;
  /** @param {{currentTarget: HTMLButtonElement}} event */
  const reveal = (event) =>
    event.currentTarget.form?.querySelector(".plan-warnings")?.scrollIntoView({ block: "nearest" });
  return html`
    <span class="grow">
      <${Button} kind="quiet" icon="warn" onClick=${reveal}><span class="text-warn">${count(warnings.length, "warning")}</span><//>
    </span>
  `;
}

/**
 * Shows the Ansible task and the command that make the same change as the given calls.
 * @param {{calls: ApiCall[]}} props
 */
export function Equivalents({ calls }) {
  const [module, setModule] = useState(equivalentsModule);
  const [loadFailed, setLoadFailed] = useState(false);
  useEffect(() => {
    import("../../equivalents/index.js").then(
      (loaded) => {
        equivalentsModule = loaded;
        setModule(loaded);
      },
      () => setLoadFailed(true),
    );
  }, []);

  const content = () => {
    if (loadFailed) return html`<${Notice} tone="warn">The task and the command could not be loaded.<//>`;
    if (!module) return null;
    if (!calls.length)
      return html`<p class="muted">The Ansible task and the command appear when there is a change to make.</p>`;
    try {
      const { ansible, cli } = module.equivalents(calls);
      return html`
        <${CopyBlock} label="Ansible task" text=${ansible} data-equivalent="ansible" />
        <${CopyBlock} label="Command" text=${cli} data-equivalent="cli" />
      `;
    } catch (error) {
      console.error(error);
      return html`<${Notice} tone="danger" title="This change has no equivalent task">${String(error)}<//>`;
    }
  };
  return html`<${ChangeSection} title="The same change as code" busy=${!module && !loadFailed}>${content()}<//>`;
}

/** @param {Change} change */
export function callsOf({ options: { method, request, context } }) {
  return request ? [{ method, request, context }] : [];
}

/**
 * The plan and the equivalents in one column, for a form that fills a page.
 * @param {{change: Change}} props
 */
export function ChangePreview({ change }) {
  return html`
    <div class="stack" data-change=${change.options.kind}>
      <${ChangePlan} change=${change} />
      <${Equivalents} calls=${callsOf(change)} />
    </div>
  `;
}
