import { useRef, useState } from "preact/hooks";
import { href } from "../../app/router.js";
import { Button, Card, errorText, Icon, toast } from "../../components/index.js";
import { number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useNodes, useSynced } from "../../store/cluster.js";
import { useProblems } from "../../store/problems.js";
import { COMMAND, remediesOf } from "./remedies.js";

const TONES = { critical: "danger", warning: "warn", info: "info" };
const SHOWN_PER_KIND = 3;

/**
 * Returns the screen that shows a problem's subject.
 * @param {Schema<"Problem">} problem
 * @param {boolean} hasHostPage false for a witness
 */
function linkOf({ kind, subject, node }, hasHostPage) {
  const [type, name = ""] = subject.split("/");
  switch (type) {
    case "vm":
      return href("vms", name);
    case "tenant":
      return href("vms");
    case "operation":
      return href("operations", name);
    case "image":
      return href("images", ...name.split(":"));
    case "network":
      return href("networks");
    case "pool":
      return href("pools");
    case "volume":
      return href("volumes");
    case "schedule":
      return href("backups", "schedules");
    case "store":
      return href("backups");
    case "notification-target":
      return href("notifications");
    case "policy":
      return href("access", "policies");
    case "token":
      return href("access");
    case "offsite-copy":
      return href("backups", "offsite");
    default:
      if (kind === "restore_pause") return href("backups");
      if (kind === "ha_disarmed") return href("ha");
      return hasHostPage ? href("hosts", node) : href("hosts");
  }
}

/** @param {string} message */
function withCommands(message) {
  return errorText({ message })
    .split(COMMAND)
    .map((part, position) => (position % 2 ? html`<code>${part}</code>` : part));
}

/** @param {{remedy: import("./remedies.js").Remedy, title: string}} props */
function RemedyButton({ remedy: { label, needs, open }, title }) {
  // A ref instead of a disabled button, which would lose the focus that the dialog returns.
  const isOpening = useRef(false);
  const onClick = async () => {
    if (isOpening.current) return;
    isOpening.current = true;
    await open().catch((error) =>
      toast({ tone: "danger", title: "The remedy is not available", message: errorText(error) }),
    );
    isOpening.current = false;
  };
  return html`<${Button} small needs=${needs} aria-label=${`${label}: ${title}`} onClick=${onClick}>${label}<//>`;
}

/** @param {{problem: Schema<"Problem">}} props */
function Row({ problem }) {
  const tone = TONES[problem.severity];
  const title = errorText({ message: problem.summary });
  useSynced(); // The buttons depend on the rows of the VMs.
  const link = linkOf(problem, useNodes().has(problem.node));
  return html`
    <li class="tone-${tone}">
      <${Icon} name=${tone} />
      <div class="grow">
        <strong>${title}</strong>
        ${problem.detail && html`<div class="muted">${withCommands(problem.detail)}</div>`}
        <div>${withCommands(problem.remedy)}.</div>
        <div class="remedies">${remediesOf(problem.remedy).map((remedy) => html`<${RemedyButton} remedy=${remedy} title=${title} />`)}</div>
      </div>
      <${Button} small href=${link} aria-label=${`View: ${title}`}>View<//>
    </li>
  `;
}

export function Attention() {
  const { data, error, loading } = useProblems();
  const [showsAll, setShowsAll] = useState(false);
  if (!data && !error && !loading) return null;
  const problems = data?.problems ?? [];
  const groups = Map.groupBy(problems, ({ severity, kind }) => `${severity} ${kind}`);
  const shown = showsAll ? problems : [...groups.values()].flatMap((group) => group.slice(0, SHOWN_PER_KIND));
  const hidden = problems.length - shown.length;
  const omitted = Object.values(data?.omitted ?? {}).reduce((total, count) => total + count, 0);
  const rows = shown.map((problem) => html`<${Row} key=${`${problem.kind} ${problem.subject}`} problem=${problem} />`);
  const more = hidden
    ? html`<li><${Button} small onClick=${() => setShowsAll(true)}>Show ${number(hidden)} more<//></li>`
    : omitted > 0 && html`<li class="muted">And ${number(omitted)} more of the same kinds.</li>`;
  const conclusion = error
    ? html`<li class="tone-warn"><${Icon} name="warn" /><span>The problems could not be listed. ${errorText(error)}</span></li>`
    : !problems.length &&
      html`<li class=${loading ? "muted" : "tone-ok"}><${Icon} name="ok" />${loading ? "Checking…" : "Nothing needs attention."}</li>`;
  return html`<${Card} title="Needs attention" flush><ul class="feed plain-list" aria-busy=${loading}>${rows}${more}${conclusion}</ul><//>`;
}
