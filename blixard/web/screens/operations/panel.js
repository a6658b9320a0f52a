import { useEffect, useRef, useState } from "preact/hooks";
import { href } from "../../app/router.js";
import { Badge, Button, Progress, State, Time, toast } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useAllOperations } from "./all-operations.js";
import { byRelevance, isRunning, progressOf, stateOf, titleOf } from "./describe.js";
import { OperationTable } from "./operation-table.js";

const LISTED = 10;
const FETCHED = 50;

/**
 * Shows a toast when a running operation fails, because the user may have moved on to another screen.
 * @param {Map<string, Schema<"Operation">>} operations
 */
function useFailureToasts(operations) {
  const previous = useRef(operations);
  useEffect(() => {
    for (const operation of operations.values()) {
      const before = previous.current.get(operation.id);
      if (operation.state !== "failed" || operation.part_of || !before || !isRunning(before)) continue;
      const link = { label: "Show the operation", href: href("operations", operation.id) };
      toast({ tone: "danger", title: `${titleOf(operation)} failed`, message: operation.message, link });
    }
    previous.current = operations;
  }, [operations]);
}

/** @param {{operation: Schema<"Operation">}} props */
function Latest({ operation }) {
  const running = isRunning(operation);
  return html`
    <a class="truncate" href=${href("operations", operation.id)}>${titleOf(operation)}</a>
    <span class=${running ? "wide-only" : undefined}><${State} value=${stateOf(operation)} /></span>
    ${
      running
        ? html`<${Progress} label=${titleOf(operation)} ...${progressOf(operation)} />`
        : html`<span class="muted wide-only"><${Time} ms=${operation.since_ms} /></span>`
    }
  `;
}

/** The bar at the bottom of every screen. It shows the newest operation, and expands to a list. */
export function OperationsPanel() {
  const [expanded, setExpanded] = useState(false);
  const all = useAllOperations(FETCHED);
  useFailureToasts(all);
  const operations = byRelevance(all.values()).filter((operation) => !operation.part_of);
  const running = operations.filter(isRunning).length;
  const [latest] = operations;
  return html`
    <section class="dock" aria-label="Operations panel">
      <div class="dock-bar">
        <${Button}
          kind="quiet"
          small
          icon=${expanded ? "chevron-down" : "chevron-up"}
          aria-expanded=${expanded}
          onClick=${() => setExpanded(!expanded)}
        >
          Operations${running > 0 && html`<${Badge} tone="info">${running}<span class="wide-only">running</span><//>`}
        <//>
        <div class="dock-latest">
          ${!expanded && (latest ? html`<${Latest} operation=${latest} />` : html`<span class="muted">None running</span>`)}
        </div>
        ${expanded && html`<a href=${href("operations")}>All operations</a>`}
      </div>
      ${
        expanded &&
        html`
          <div class="dock-list">
            <${OperationTable}
              label="Recent operations"
              operations=${operations.slice(0, Math.max(LISTED, running))}
              empty="Migrations, drains, backups and restores appear here."
            />
          </div>
        `
      }
    </section>
  `;
}
