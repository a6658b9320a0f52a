// Starts the application. This module has no static imports, so it can explain why the others failed to load.

/** @param {string} id */
function showTemplate(id) {
  const template = /** @type {HTMLTemplateElement} */ (document.getElementById(id));
  document.getElementById("app")?.replaceChildren(template.content.cloneNode(true));
}

const [libraries, main] = await Promise.allSettled([
  Promise.all([import("preact"), import("preact/hooks"), import("htm")]),
  import("./main.js"),
]);

if (libraries.status === "rejected") {
  showTemplate("libraries-missing");
} else if (main.status === "rejected") {
  showTemplate("load-failed");
  throw main.reason;
}

export {};
