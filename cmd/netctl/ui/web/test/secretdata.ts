// Unit tests of src/secretdata.ts. "build check" runs them.

import assert from "node:assert/strict";
import type { ServiceSpec } from "../src/docker";
import { composeExample, decode, editable, encode, names, stackLabel, usersByName } from "../src/secretdata";

const everyByte = Uint8Array.from({ length: 256 }, (_, i) => i);
assert.equal(await encode("secret", new Blob([everyByte])), Buffer.from(everyByte).toString("base64"));
await assert.rejects(encode("secret", new Blob([])), /cannot be empty/);
for (const [kind, limit] of [["secret", 511_999] as const, ["config", 1_023_999] as const]) {
  await encode(kind, new Blob([new Uint8Array(limit)]));
  await assert.rejects(encode(kind, new Blob([new Uint8Array(limit + 1)])), /the limit for a/);
}

const text = "\ufeff é\r\n";
assert.equal(decode(await encode("config", new Blob([text]))), text);
for (const binary of ["a\0", "\xff"]) assert.equal(decode(btoa(binary)), undefined);
assert.deepEqual(editable(text), { text: "\ufeff é\n", lineEnding: "\r\n" });
assert.deepEqual(editable("a\n"), { text: "a\n", lineEnding: "\n" });
for (const mixed of ["a\r\nb\n", "a\rb"]) assert.equal(editable(mixed), undefined);

for (const typed of ["key", "shop_key"]) assert.deepEqual(names("shop", typed), { key: "key", name: "shop_key" });
assert.deepEqual(names("", "_key"), { key: "_key", name: "_key" });
for (const key of ["1.0", "null"]) assert(composeExample("secret", "shop", key).includes(`secrets: ["${key}"]`));

const stored = (Name: string, stack: string) => ({
  ID: Name,
  UpdatedAt: "",
  Spec: { Name, Labels: { [stackLabel]: stack } },
});

function service(stack: string, mounted: string[], tls = "") {
  const spec: ServiceSpec = {
    Mode: {},
    Labels: { [stackLabel]: stack, "shoal.http.tls": tls },
    TaskTemplate: { ContainerSpec: { Image: "", Secrets: mounted.map((SecretName) => ({ SecretName })) } },
  };
  return { id: stack, name: stack, spec };
}

const items = [stored("constructor", ""), stored("tls", ""), stored("a_tls", "a"), stored("b_tls", "other")];
const services = [
  service("a", ["constructor", "constructor"], "secret:tls"),
  service("b", [], "secret:tls"),
  service("c", ["tls"], "secret:tls"),
];
assert.deepEqual(
  [...usersByName("secret", items, services).values()].map((users) => users.map((u) => `${u.name} ${u.mounts}`)),
  [["a true"], ["b false", "c true"], ["a false"], []],
);
assert.deepEqual([...usersByName("config", items, services).values()].flat(), []);
