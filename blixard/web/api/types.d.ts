// Global names for the types that scripts/check-web generates from docs/openapi.json.
import type { ComponentChildren } from "preact";
import type { components, paths } from "./schema.js";

type Json<T> = T extends { content: { "application/json": infer Body } } ? Body : never;
type Lines<T> = T extends { content: { "application/x-ndjson": infer Item } } ? Item : never;
type Post<M extends Method> = paths[`/v1/${M}`] extends { post: infer Operation } ? Operation : never;
type Success<M extends Method> = Post<M> extends { responses: { 200: infer Response } } ? Response : never;
type MethodOf<Path> = Path extends `/v1/${infer Name}` ? Name : never;

declare global {
  /** A message or enum of the API, such as `Schema<"Vm">`. */
  type Schema<Name extends keyof components["schemas"]> = components["schemas"][Name];
  /** The name of an API method, such as "VmService/StartVm". */
  type Method = MethodOf<keyof paths>;
  /** The request of a method. Uploads and WebSockets carry their request in the URL, where it has no type. */
  type RequestOf<M extends Method> = M extends `${string}/${infer Name}`
    ? `${Name}Request` extends keyof components["schemas"]
      ? components["schemas"][`${Name}Request`]
      : Record<string, unknown>
    : never;
  /** The reply of a method, or one item of its stream. */
  type ReplyOf<M extends Method> = Json<Success<M>> | Lines<Success<M>>;

  type Column<Row> = import("../components/table.js").Column<Row>;
  type Children = ComponentChildren;
  type Tone = "neutral" | "ok" | "info" | "warn" | "danger";
}
