// Access control: API tokens, browser sessions, tenant quotas and authorization policies.
import { href } from "../../app/router.js";
import { Empty, Page, Tabs } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { can } from "../../store/session.js";
import { Policies } from "./policies.js";
import { Quotas } from "./quotas.js";
import { Sessions } from "./sessions.js";
import { Tokens } from "./tokens.js";

/** @type {{id: string, label: string, needs: Method, view: () => Children}[]} */
const TABS = [
  { id: "tokens", label: "Tokens", needs: "TokenService/ListTokens", view: Tokens },
  { id: "sessions", label: "Sessions", needs: "SessionService/ListSessions", view: Sessions },
  { id: "quotas", label: "Quotas", needs: "QuotaService/ListTenantQuotas", view: Quotas },
  { id: "policies", label: "Policies", needs: "PolicyService/ListPolicies", view: Policies },
];

/** @param {{params: {tab?: string}}} props */
export default function Access({ params }) {
  const tabs = TABS.filter((tab) => can(tab.needs)).map((tab) => ({ ...tab, href: href("access", tab.id) }));
  const current = tabs.find((tab) => tab.id === params.tab) ?? tabs[0];
  if (!current) {
    return html`<${Page} title="Access">
      <${Empty} icon="key" title="Your role cannot read tokens, quotas or policies" />
    <//>`;
  }
  return html`<${Page} title="Access" tabs=${html`<${Tabs} label="Access" current=${current.id} tabs=${tabs} />`}>
    <${current.view} />
  <//>`;
}
