// A VM from beginning to end, with the types that openapi-typescript makes.
//
// With BLIXARD_ENDPOINT (https://...), BLIXARD_TOKEN and BLIXARD_CA_FILE set, openapi.json here, and
// `npm install openapi-typescript openapi-fetch typescript@5 @types/node`:
//
//     $ npx openapi-typescript openapi.json -o blixard.d.ts
//     $ npx tsc --strict --skipLibCheck --target es2022 --module nodenext vm.ts
//     $ NODE_EXTRA_CA_CERTS="$BLIXARD_CA_FILE" node vm.js "$DISK"
//
// package.json has "type": "module". DISK is the path of an image on the node, below its
// images.import_dirs, and here as well.

import { openAsBlob } from "node:fs";
import createClient from "openapi-fetch";
import type { components, paths } from "./blixard.js";

type Schemas = components["schemas"];

const disk = process.argv[2];
const client = createClient<paths>({
  baseUrl: process.env.BLIXARD_ENDPOINT,
  headers: { Authorization: `Bearer ${process.env.BLIXARD_TOKEN}` },
});

/** The reply of a call that has to succeed. */
function ok<T>(reply: { data?: T; error?: Schemas["ErrorReply"] }): NonNullable<T> {
  if (!reply.data) throw new Error(reply.error?.error.message);
  return reply.data;
}

/** The items of a stream as they come. One that fails after it has begun ends with an error. */
async function* items<T>(body: ReadableStream): AsyncGenerator<T> {
  let rest = "";
  for await (const text of body.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + text).split("\n");
    rest = lines.pop()!;
    for (const item of lines.map((line) => JSON.parse(line))) {
      if (item.error) throw new Error(item.error.message);
      yield item;
    }
  }
}

async function wait(condition: Schemas["WaitCondition"]) {
  const body = { name: "web1", conditions: [condition], timeout_seconds: 300 };
  return ok(await client.POST("/v1/VmService/WaitVm", { body }));
}

const sharing = await client.POST("/v1/VmImageService/ShareVmImage", {
  body: { name: "example", version: "1", path: disk },
  parseAs: "stream",
});
for await (const { image } of items<Schemas["ImportProgress"]>(ok(sharing))) {
  if (image) console.log(`shared ${image.name}:${image.version}, a disk of ${image.virtual_size_bytes} bytes`);
}

const request: Schemas["UploadVmImageRequest"] = { name: "example", version: "2" };
const file = await openAsBlob(disk);
const { image } = ok(
  await client.POST("/v1/VmImageService/UploadVmImage", {
    params: { query: { request: JSON.stringify(request) } },
    headers: { "Content-Type": "application/octet-stream" },
    body: disk,
    bodySerializer: () => file,
  }),
);
console.log(`uploaded ${image.name}:${image.version}`);

const spec = { name: "web1", image: "example:1", vcpus: 1, memory_mib: 256 };
ok(await client.POST("/v1/VmService/CreateVm", { body: { spec, power: "running" } }));
await wait("running");
for (const vm of ok(await client.POST("/v1/VmService/ListVms")).vms) {
  console.log(vm.spec.name, vm.status.state);
}

const following = await client.POST("/v1/VmService/ReadVmConsole", {
  body: { name: "web1", follow: true },
  parseAs: "stream",
});
for await (const chunk of items<Schemas["ConsoleChunk"]>(ok(following))) {
  if (chunk.data) break;
}
console.log("its console speaks");

ok(await client.POST("/v1/VmService/StopVm", { body: { name: "web1" } }));
console.log("web1", (await wait("stopped")).vm?.status.state);
ok(await client.POST("/v1/VmService/DeleteVm", { body: { name: "web1" } }));
await wait("absent");

const { error } = await client.POST("/v1/VmService/GetVmStatus", { body: { name: "web1" } });
if (error) console.log(`${error.error.code}, ${error.error.field}: ${error.error.message}`);
