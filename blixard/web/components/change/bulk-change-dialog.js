import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { asApiError } from "../../api/errors.js";
import { reloadAll } from "../../api/hooks.js";
import { Edit, senderFor } from "../../api/revisions.js";
import { capitalize, count, number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useLeaveGuard } from "../../lib/leave-guard.js";
import { sleep } from "../../lib/timing.js";
import { Button } from "../buttons.js";
import { Dialog } from "../dialog.js";
import { errorText, MessageLines } from "../feedback.js";
import { TextField } from "../fields.js";
import { Icon } from "../icons.js";
import { Progress } from "../status.js";
import { Table } from "../table.js";
import { toast } from "../toast.js";
import { ConfirmButton } from "./confirm-button.js";
import { ChangeSection, Equivalents } from "./preview.js";
import { dryRunCall, TYPING_PAUSE_MS } from "./use-change.js";

/** @import { AnyReply, ApiCall } from "./use-change.js" */
/** @import { Revision } from "../../api/revisions.js" */
/** @typedef {ApiCall & {name: string, uuid: string, dryRun: true | ApiCall, base?: Revision}} BulkItem */
/** @typedef {{status: "planned" | "unchanged" | "refused" | "done" | "failed", text: string}} Outcome */

/** Leaves some of the browser's six connections for the rest of the page. */
const CONCURRENCY = 3;

const MARKS = {
  planned: { icon: "arrow-right", style: "" },
  unchanged: { icon: "minus", style: "muted" },
  refused: { icon: "cordon", style: "text-warn" },
  done: { icon: "ok", style: "text-ok" },
  failed: { icon: "danger", style: "text-danger" },
};

/**
 * Runs `step` for each item, a few at a time, and reports all outcomes so far after each item.
 * @param {BulkItem[]} items
 * @param {(item: BulkItem) => Promise<Outcome>} step
 * @param {AbortSignal} signal
 * @param {(outcomes: Map<string, Outcome>) => void} report
 */
async function forEachItem(items, step, signal, report) {
  const outcomes = new Map();
  const queue = items.values();
  const work = async () => {
    for (const item of queue) {
      if (signal.aborted) return;
      outcomes.set(item.name, await step(item));
      if (!signal.aborted) report(new Map(outcomes));
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
}

/** @param {AnyReply} reply */
function describeActions(reply) {
  return capitalize(reply.actions?.join(", ") ?? "") || "The dry run succeeded";
}

/**
 * @param {BulkItem} item
 * @param {(reply: AnyReply) => string} describe
 * @returns {Promise<Outcome>}
 */
async function plan(item, describe) {
  const { method, request } = /** @type {ApiCall} */ (dryRunCall(item));
  try {
    /** @type {AnyReply} */
    const reply = await senderFor(undefined, item.uuid)(method, request);
    if (reply.changed === false || reply.operation === null) return { status: "unchanged", text: "Nothing to change" };
    return { status: "planned", text: [describe(reply), ...(reply.warnings ?? [])].join("\n") };
  } catch (error) {
    return { status: "refused", text: `Skipped: ${asApiError(error).message}` };
  }
}

/**
 * @param {BulkItem} item
 * @param {string} doneText
 * @returns {Promise<Outcome>}
 */
function apply({ method, request, base, uuid }, doneText) {
  const send = senderFor(base && new Edit(base), uuid);
  return send(method, request).then(
    (/** @type {AnyReply} */ reply) => ({ status: "done", text: [doneText, ...(reply.warnings ?? [])].join("\n") }),
    (error) => ({ status: "failed", text: errorText(asApiError(error)) }),
  );
}

/** @param {{outcome: Outcome | undefined}} props */
function OutcomeText({ outcome }) {
  if (!outcome) return html`<span class="muted">Waiting…</span>`;
  const { icon, style } = MARKS[outcome.status];
  return html`<span class="outcome ${style}" data-status=${outcome.status}><${Icon} name=${icon} /><${MessageLines} text=${outcome.text} /></span>`;
}

/**
 * The change dialog for several VMs. Each VM has its own dry run and result. A VM whose dry run fails is skipped.
 * @param {object} props
 * @param {string} props.kind see `ChangeOptions`
 * @param {string} props.title
 * @param {string} props.confirm a verb. The button adds the number of VMs
 * @param {BulkItem[] | null} props.items null while the form is incomplete
 * @param {(reply: AnyReply) => string} [props.describe] summarizes the reply of a dry run in a few words
 * @param {string} [props.doneText] the result of a successful call
 * @param {Children} [props.summary]
 * @param {boolean} [props.danger]
 * @param {string} [props.typeToConfirm]
 * @param {() => void} [props.onDone] is called when all calls have succeeded
 * @param {() => void} props.onClose
 * @param {Children} [props.children] the fields
 */
export function BulkChangeDialog(props) {
  const { kind, title, confirm, danger, typeToConfirm, onClose, children, describe = describeActions } = props;
  const [typed, setTyped] = useState("");
  const [plans, setPlans] = useState({ key: "", outcomes: /** @type {Map<string, Outcome>} */ (new Map()) });
  const [results, setResults] = useState(/** @type {Map<string, Outcome>} */ (new Map()));
  // The confirmed items are kept, because the caller's items may follow the changes that they cause.
  const [confirmed, setConfirmed] = useState(/** @type {BulkItem[] | null} */ (null));
  const items = confirmed ?? props.items ?? [];
  const [attempt, setAttempt] = useState(0);
  const key = JSON.stringify([items, attempt]);
  const open = useRef(new AbortController());
  useEffect(() => () => open.current.abort(), []);

  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    sleep(plans.key ? TYPING_PAUSE_MS : 0, signal).then(
      () =>
        forEachItem(
          items,
          (item) => plan(item, describe),
          signal,
          (outcomes) => setPlans({ key, outcomes }),
        ),
      () => {},
    );
    return () => controller.abort();
  }, [key]);

  const outcomes = plans.key === key ? plans.outcomes : new Map();
  const planning = outcomes.size < items.length;
  const planned = items.filter((item) => outcomes.get(item.name)?.status === "planned");
  const hasRefusals = [...outcomes.values()].some(({ status }) => status === "refused");
  const obstacle =
    (planning && "Waiting for the plan.") ||
    (!planned.length && "The plan changes no VM.") ||
    (typeToConfirm && typed.trim() !== typeToConfirm && "The confirmation is missing.");
  const ready = !confirmed && !obstacle;
  const finished = Boolean(confirmed) && results.size === planned.length;
  const failures = [...results.values()].filter((result) => result.status === "failed").length;
  // A plain effect runs after the next paint, and not at all if the user has closed the dialog by then.
  useLayoutEffect(() => {
    if (finished && !failures) props.onDone?.();
  }, [finished]);

  const guard = useLeaveGuard({ running: Boolean(confirmed) && !finished && title, submitted: Boolean(confirmed) });
  const submit = () => {
    if (!ready) return;
    setConfirmed(items);
    const { signal } = open.current;
    /** @param {BulkItem} item */
    const step = async (item) => {
      const outcome = await apply(item, props.doneText ?? "Done");
      // "Skip the rest" cannot recall a request that has been sent.
      const tone = outcome.status === "failed" ? "danger" : "ok";
      if (signal.aborted) toast({ tone, title: `${item.name} was not skipped`, message: outcome.text });
      return outcome;
    };
    forEachItem(planned, step, signal, setResults).then(reloadAll);
  };

  /** @type {Column<BulkItem>[]} */
  const columns = [
    { id: "name", label: "VM", width: "30%", cell: (item) => html`<strong class="nowrap">${item.name}</strong>` },
    {
      id: "outcome",
      label: confirmed ? "Result" : "Plan",
      cell: (item) => html`<${OutcomeText} outcome=${results.get(item.name) ?? outcomes.get(item.name)} />`,
    },
  ];
  const tally = `${number(results.size - failures)} succeeded, ${number(failures)} failed, ${number(items.length - planned.length)} skipped`;
  const footer = html`
    <span class="grow" role="status">
      ${finished ? tally : confirmed && html`<${Progress} label="Progress" value=${results.size} max=${planned.length} />`}
    </span>
    <${Button} kind=${finished ? "primary" : undefined} onClick=${onClose}>${finished ? "Close" : confirmed ? "Skip the rest" : "Cancel"}<//>
    ${
      !finished &&
      html`
        <${ConfirmButton} danger=${danger} busy=${Boolean(confirmed)} obstacle=${obstacle}>
          ${planning || !planned.length ? confirm : `${confirm} ${count(planned.length, "VM")}`}
        <//>
      `
    }
  `;
  return html`
    <${Dialog} title=${title} size="wide" data-change=${kind} guard=${guard} footer=${footer} onClose=${onClose} onSubmit=${submit}>
      <div class="change-columns">
        <div class="stack">
          ${children && html`<fieldset class="stack" disabled=${Boolean(confirmed)}>${children}</fieldset>`}
          <${ChangeSection} title=${confirmed ? "Results" : "Plan (dry run)"} busy=${planning || (Boolean(confirmed) && !finished)}>
            ${props.summary && html`<div>${props.summary}</div>`}
            ${
              items.length
                ? html`<div class="plan-table"><${Table} label="Selected VMs" columns=${columns} rows=${items} /></div>`
                : html`<p class="muted">Complete the form to see the plan.</p>`
            }
            ${hasRefusals && !confirmed && html`<div><${Button} small onClick=${() => setAttempt(attempt + 1)}>Check again<//></div>`}
          <//>
          ${typeToConfirm && !confirmed && html`<${TextField} label=${`Type ${typeToConfirm} to confirm`} name="confirmation" value=${typed} onChange=${setTyped} />`}
        </div>
        <${Equivalents} calls=${planning ? [] : planned} />
      </div>
    <//>
  `;
}
