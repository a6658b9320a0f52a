import { useCall } from "../../api/hooks.js";
import { errorText, Notice } from "../../components/index.js";
import { dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useObservable } from "../../lib/observable.js";
import { useChanges } from "../../store/cluster.js";
import { can, useIdentity } from "../../store/session.js";
import { outage } from "../../store/watch.js";
import { useAddress } from "../router.js";

/**
 * Returns the address of the current view on another node. All nodes are assumed to use the same HTTPS port.
 * @param {Schema<"Member">} member
 */
function sameViewOn(member) {
  const url = new URL(location.href);
  url.hostname = member.address.replace(/:\d+$/, "");
  return url.href;
}

/** Says that the page has stopped updating, and names the other nodes. It loads their list while the node still answers. */
export function ConnectionBanner() {
  const current = useObservable(outage);
  const { node } = useIdentity();
  useAddress();
  const request = can("MemberService/ListMembers") ? {} : null;
  const { data } = useCall("MemberService/ListMembers", request, { refresh: useChanges("members") });
  if (!current) return html`<div role="status" />`;

  const gone = current.error.reason === "unreachable";
  const others = data?.members.filter((member) => member.name !== node && member.address && !member.witness) ?? [];
  const links = others.map(
    (member, index) => html`${index > 0 && ", "}<a href=${sameViewOn(member)}>${member.name}</a>`,
  );
  return html`
    <div class="banner" role="status">
      <${Notice} tone="warn" title=${gone ? `The connection to ${node} is lost. Reconnecting…` : `Updates from ${node} have stopped. Retrying…`}>
        ${!gone && html`<p>${errorText(current.error)}</p>`}
        <p>
          ${`This page shows the state at ${dateTime(current.sinceMs).slice(11)}. `}
          ${others.length > 0 && html`You can also sign in on another node: ${links}.`}
        </p>
      <//>
    </div>
  `;
}
