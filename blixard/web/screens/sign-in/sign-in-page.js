import { useEffect, useState } from "preact/hooks";
import { requestJson } from "../../api/client.js";
import { asApiError } from "../../api/errors.js";
import { signInWithOidc, signInWithToken } from "../../app/sign-in.js";
import { Button, CopyBlock, errorText, Loading, Notice, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @import { Session } from "../../store/session.js" */

/** @param {{notice: Session["notice"]}} props */
function SessionNotice({ notice }) {
  return notice && html`<${Notice} tone=${notice.tone} title=${notice.title}>${notice.message}<//>`;
}

/** @param {{notice: Session["notice"]}} props */
export function StartingPage({ notice }) {
  return html`<main class="standalone"><${SessionNotice} notice=${notice} /><${Loading} label="Connecting…" /></main>`;
}

/**
 * Tracks one attempt to sign in.
 * @param {() => Promise<void>} action
 */
function useAttempt(action) {
  const [state, setState] = useState({ busy: false, error: "" });
  const start = async () => {
    setState({ busy: true, error: "" });
    const error = await action().then(
      () => "",
      (thrown) => errorText(asApiError(thrown)),
    );
    setState({ busy: false, error });
  };
  return { ...state, start };
}

/** @param {{label: string}} props */
function OidcButton({ label }) {
  const { busy, error, start } = useAttempt(signInWithOidc);
  return html`
    <${Button} kind="primary" icon="key" busy=${busy} onClick=${start}>Sign in with ${label}<//>
    ${error && html`<${Notice} tone="danger">${error}<//>`}
    <div class="divider">or</div>
  `;
}

/** @param {{owner: string, hasOidc: boolean}} props Single sign-on leaves the page, which would discard the input. */
function DraftNotice({ owner, hasOidc }) {
  const newTab = html`<p>For single sign-on, <a href=${location.pathname} target="_blank">use a new tab</a>.</p>`;
  return html`<${Notice} title="Your unsaved input is kept">Sign in as ${owner} to continue.${hasOidc && newTab}<//>`;
}

function TokenForm() {
  const [text, setText] = useState("");
  const { busy, error, start } = useAttempt(async () => {
    // The browser refuses to send other characters in a header, which would look like a network failure.
    if (!/^[!-~]+$/.test(text.trim())) throw new Error("This is not an API token. A token starts with blx_.");
    await signInWithToken(text.trim());
  });
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    start();
  };
  return html`
    <form class="stack tight" onSubmit=${submit}>
      <${TextField} label="API token" name="token" type="password" placeholder="blx_…" required value=${text} error=${error} onChange=${setText} />
      <${Button} type="submit" busy=${busy}>Sign in with the token<//>
    </form>
  `;
}

/** @param {{notice: Session["notice"], draftOwner?: string}} props */
export function SignInPage({ notice, draftOwner }) {
  const [options, setOptions] = useState(/** @type {{oidc: {label: string} | null} | undefined} */ (undefined));
  useEffect(() => {
    if (!draftOwner) document.title = "Sign in · Blixard";
    requestJson("session/options").then(setOptions, () => setOptions({ oidc: null }));
  }, []);
  return html`
    <main class="standalone" aria-busy=${!options}>
      <div class="brand"><img src="logo.svg" alt="" width="32" height="32" />Blixard</div>
      <div class="standalone-card stack">
        <div><h1>Sign in</h1><p class="muted">${location.host}</p></div>
        <${SessionNotice} notice=${notice} />
        ${draftOwner && html`<${DraftNotice} owner=${draftOwner} hasOidc=${Boolean(options?.oidc)} />`}
        ${options?.oidc && html`<${OidcButton} label=${options.oidc.label} />`}
        <div class="stack tight">
          <p>Run this command on a node, and open the one-time link that it prints.</p>
          <${CopyBlock} label="Command" text="blixard ui" />
        </div>
        <div class="divider">or</div>
        <${TokenForm} />
      </div>
    </main>
  `;
}
