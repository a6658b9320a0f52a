// Generates an API token as blixard/security/tokens.py does. The secret never leaves the browser.
const ID_BYTES = 6;
const SECRET_BYTES = 32;

/** @param {Uint8Array} data */
function hex(data) {
  return Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** @param {Uint8Array} data */
function base64Url(data) {
  return btoa(String.fromCharCode(...data))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
}

/** Returns the text to show once, and the ID and hash that CreateToken stores. */
export async function mintToken() {
  const id = hex(crypto.getRandomValues(new Uint8Array(ID_BYTES)));
  const secret = base64Url(crypto.getRandomValues(new Uint8Array(SECRET_BYTES)));
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(secret));
  return { text: `blx_${id}_${secret}`, id, secret_sha256: hex(new Uint8Array(digest)) };
}
