// Usage: node api-types.mjs OPENAPI OUTPUT. Writes the TypeScript declarations of the HTTP API.
import { readFileSync, writeFileSync } from "node:fs";
import openapiTS, { astToString } from "openapi-typescript";

const [input, output] = process.argv.slice(2);
const document = JSON.parse(readFileSync(input, "utf8"));

// OpenAPI 3.1 describes a stream as one string, so the document has the type of its lines in an extension.
for (const path of Object.values(document.paths)) {
  const stream = path.post?.responses[200].content["application/x-ndjson"];
  if (stream) stream.schema = stream["x-blixard-line"].anyOf.find((line) => !line.$ref.endsWith("/ErrorReply"));
}
writeFileSync(output, astToString(await openapiTS(document, { defaultNonNullable: false })));
