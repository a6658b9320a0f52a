// Runs the npm package oidc-provider on loopback. oidc_provider.py starts this program.
//
// The first line of standard input is a JSON object with the certificate, the key and the users.
// The program prints its issuer URL. Each further line of input sets the client's redirect URIs, and
// replaces the signing key.
import { generateKeyPairSync } from "node:crypto";
import { createServer } from "node:https";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const require = createRequire(new URL("../../../scripts/web/", import.meta.url));
const { default: Provider } = await import(require.resolve("oidc-provider"));
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const { cert, key, users, client } = JSON.parse((await lines.next()).value);

let serveProvider;
let provider;
const server = createServer({ cert, key }, (request, response) =>
  request.url.startsWith("/interaction/") ? serveLogin(request, response) : serveProvider(request, response),
);
await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
const issuer = `https://127.0.0.1:${server.address().port}`;
console.log(issuer);

for await (const line of lines) {
  const signingKey = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  provider = new Provider(issuer, {
    clients: [{ ...client, redirect_uris: JSON.parse(line) }],
    claims: { email: ["email", "email_verified"], profile: ["groups"] },
    cookies: { keys: ["test"] },
    features: { devInteractions: { enabled: false } },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...users[sub] }) }),
    jwks: { keys: [signingKey] },
    pkce: { required: () => true },
  });
  serveProvider = provider.callback();
  console.log("ready");
}
process.exit();

// The package's own login page loads fonts from the internet, so this one lists the users as links.
async function serveLogin(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const accountId = new URL(request.url, issuer).searchParams.get("user");
  if (accountId === null) {
    const links = [...Object.keys(users), "cancel"].map((user) => `<a href="?user=${user}">${user}</a>`);
    response.setHeader("Content-Type", "text/html");
    response.end(`<!doctype html><link rel="icon" href="data:,"><title>Test provider</title>${links.join(" ")}`);
  } else if (accountId === "cancel") {
    await provider.interactionFinished(request, response, { error: "access_denied" });
  } else {
    const grant = new provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    const result = { login: { accountId }, consent: { grantId: await grant.save() } };
    await provider.interactionFinished(request, response, result);
  }
}
